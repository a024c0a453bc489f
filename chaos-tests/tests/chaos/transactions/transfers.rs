//! Clients that move money, and what they were told.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hub_chaos_tests::bank::ACCOUNT;
use hub_chaos_tests::client::{ApiResponse, Client};
use hub_chaos_tests::support::LOAD_TIMEOUT;
use hub_chaos_tests::wait;
use hyper::Method;
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// Clients that work from the start: this many transfers begin each second, whatever the cluster does.
const RATE: usize = 20;
/// Each client makes one transfer in this time.
const PACE: Duration = Duration::from_secs(1);
/// A node that has not answered by then is frozen or busy, so the client asks another one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// What clients were told: transaction to outcome.
#[derive(Debug, Default)]
pub(crate) struct ObservedOutcomes {
    outcomes: Mutex<BTreeMap<String, &'static str>>,
    retries: AtomicUsize,
    unexpected: Mutex<Option<ApiResponse>>,
}

impl ObservedOutcomes {
    pub(crate) fn outcomes(&self) -> BTreeMap<String, &'static str> {
        self.outcomes.lock().clone()
    }

    /// Transfers that ended, whatever the outcome.
    pub(crate) fn ended(&self) -> usize {
        self.outcomes.lock().len()
    }

    /// Transfers that ended like this.
    pub(crate) fn ended_as(&self, outcome: &str) -> usize {
        let outcomes = self.outcomes.lock();
        outcomes.values().filter(|other| **other == outcome).count()
    }

    /// Calls that had to be repeated, because their outcome was unknown.
    pub(crate) fn retries(&self) -> usize {
        self.retries.load(Ordering::SeqCst)
    }

    /// # Errors
    /// A node gave an answer that the interface does not allow.
    pub(crate) fn check_no_unexpected(&self) -> anyhow::Result<()> {
        let unexpected = self.unexpected.lock();
        unexpected.as_ref().map_or(Ok(()), |response| Err(anyhow::anyhow!("unexpected: {response:?}")))
    }

    /// Waits until the number that `of` returns has grown by `count`.
    pub(crate) async fn wait_for_more(
        &self,
        what: &str,
        count: usize,
        of: impl Fn(&Self) -> usize,
    ) -> anyhow::Result<()> {
        let before = of(self);
        #[expect(clippy::disallowed_methods, reason = "a test measures real time")]
        let began = Instant::now();
        wait::until(what, LOAD_TIMEOUT, async || {
            if let Err(unexpected) = self.check_no_unexpected() {
                return Ok(Some(Err(unexpected)));
            }
            let more = of(self) - before;
            anyhow::ensure!(more >= count, "{more} of {count}");
            Ok(Some(Ok(())))
        })
        .await??;
        writeln!(io::stdout().lock(), "{what}: {count} more in {:?}", began.elapsed())?;
        Ok(())
    }

    fn record(&self, id: &str, outcome: &'static str) {
        self.outcomes.lock().insert(id.to_owned(), outcome);
    }

    /// Records an answer. Returns `false` if the call has to be repeated to learn the outcome.
    fn record_response(&self, response: &ApiResponse) -> bool {
        let id = || response.text("id").or_else(|_| response.text("transaction_id"));
        let outcome = match (response.status, response.code()) {
            (200 | 202, _) => "committed",
            (409, "HUB-1612") => "aborted",
            (409 | 429 | 500.., _) => return false,
            _ => {
                *self.unexpected.lock() = Some(response.clone());
                return true;
            }
        };
        match id() {
            Ok(id) => self.record(id, outcome),
            Err(_) => *self.unexpected.lock() = Some(response.clone()),
        }
        true
    }
}

/// Clients at work.
pub(crate) struct Transfers {
    pub(crate) observed: Arc<ObservedOutcomes>,
    stop: Arc<AtomicBool>,
    full_load: Arc<AtomicBool>,
    clients: JoinSet<()>,
}

impl Transfers {
    /// Moves money between `banks` from now on, through any node.
    pub(crate) fn start(client: &Client, urls: &[String], banks: usize, client_count: usize) -> Self {
        let observed = Arc::<ObservedOutcomes>::default();
        let stop = Arc::<AtomicBool>::default();
        let mut clients = JoinSet::new();
        let full_load = Arc::<AtomicBool>::default();
        for number in 0..client_count {
            let mover = TransferClient {
                number,
                client: client.with_timeout(REQUEST_TIMEOUT),
                urls: urls.to_vec(),
                banks,
                observed: Arc::clone(&observed),
            };
            clients.spawn(mover.run(Arc::clone(&stop), Arc::clone(&full_load)));
        }
        Self { observed, stop, full_load, clients }
    }

    /// All clients work from now on.
    pub(crate) fn full_load(&self) {
        self.full_load.store(true, Ordering::SeqCst);
    }

    /// Waits until every client has an answer to its last transfer.
    pub(crate) async fn finish(mut self) -> Arc<ObservedOutcomes> {
        self.stop.store(true, Ordering::SeqCst);
        while self.clients.join_next().await.is_some() {}
        self.observed
    }
}

struct TransferClient {
    number: usize,
    client: Client,
    urls: Vec<String>,
    banks: usize,
    observed: Arc<ObservedOutcomes>,
}

impl TransferClient {
    async fn run(self, stop: Arc<AtomicBool>, hurry: Arc<AtomicBool>) {
        // Not all at the same moment.
        tokio::time::sleep(PACE * u32::try_from(self.number % 20).unwrap_or_default() / 20).await;
        let mut ticks = tokio::time::interval(PACE);
        if self.number >= RATE {
            // Only the first clients make up for transfers that a fault prevented. If all of them did, the
            // machine would not keep up.
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        for round in 0.. {
            ticks.tick().await;
            if stop.load(Ordering::SeqCst) {
                return;
            }
            if self.number < RATE || hurry.load(Ordering::SeqCst) {
                self.transfer(round).await;
            }
        }
    }

    /// Makes one transfer: repeats the same request at one node after another until one of them knows the
    /// outcome.
    async fn transfer(&self, round: usize) {
        let from = (self.number + round) % self.banks;
        let way = 1 + (self.number * 7 + round) % (self.banks - 1);
        let to = (from + way) % self.banks;
        let amount = 1 + (self.number + round) % 40;
        let amount = i64::try_from(amount).unwrap_or(1);
        let body = json!({
            "participants": [
                { "id": "from", "service": format!("bank-{from}") },
                {
                    "id": "to",
                    "service": format!("bank-{to}"),
                    "metadata": { "account": ACCOUNT, "amount": amount },
                },
            ],
            "metadata": { "from": { "account": ACCOUNT, "amount": -amount } },
            "messages": [{
                "target_service": "auditor",
                "message_type": "money.moved",
                "content": { "from": from, "to": to, "amount": amount },
            }],
        });
        let key = format!("transfer-{}-{round}", self.number);
        for attempt in 0.. {
            let url =
                self.urls.get((self.number + round + attempt) % self.urls.len()).cloned().unwrap_or_default();
            let url = format!("{url}/api/v1/transactions?mode=one_shot");
            let response = self.client.call(Method::POST, &url, Some(&key), Some(&body)).await;
            if response.is_ok_and(|response| self.observed.record_response(&response)) {
                return;
            }
            self.observed.retries.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
