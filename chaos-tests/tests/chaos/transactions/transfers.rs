//! Clients that move money, and what they were told.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use hub_chaos_tests::bank::ACCOUNT;
use hub_chaos_tests::client::{Answer, Client};
use hub_chaos_tests::sizes;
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
const ANSWER: Duration = Duration::from_secs(10);

/// What clients were told: transaction to outcome.
#[derive(Debug, Default)]
pub(super) struct Told {
    outcomes: Mutex<BTreeMap<String, &'static str>>,
    repeats: AtomicUsize,
    unexpected: Mutex<Option<Answer>>,
}

impl Told {
    pub(super) fn outcomes(&self) -> BTreeMap<String, &'static str> {
        self.outcomes.lock().clone()
    }

    /// Transfers that ended, whatever the outcome.
    pub(super) fn ended(&self) -> usize {
        self.outcomes.lock().len()
    }

    /// Transfers that ended like this.
    pub(super) fn ended_as(&self, outcome: &str) -> usize {
        let outcomes = self.outcomes.lock();
        outcomes.values().filter(|other| **other == outcome).count()
    }

    /// Calls that had to be repeated, because their outcome was unknown.
    pub(super) fn repeats(&self) -> usize {
        self.repeats.load(Ordering::SeqCst)
    }

    /// # Errors
    /// A node gave an answer that the interface does not allow.
    pub(super) fn as_expected(&self) -> anyhow::Result<()> {
        let unexpected = self.unexpected.lock();
        unexpected.as_ref().map_or(Ok(()), |answer| Err(anyhow::anyhow!("unexpected: {answer:?}")))
    }

    fn note(&self, id: &str, outcome: &'static str) {
        self.outcomes.lock().insert(id.to_owned(), outcome);
    }

    /// Records an answer. Returns `false` if the call has to be repeated to learn the outcome.
    fn takes(&self, answer: &Answer) -> bool {
        let id = || answer.text("id").or_else(|_| answer.text("transaction_id"));
        let outcome = match (answer.status, answer.code()) {
            (200 | 202, _) => "committed",
            (409, "HUB-1612") => "aborted",
            (409 | 429 | 500.., _) => return false,
            _ => {
                *self.unexpected.lock() = Some(answer.clone());
                return true;
            }
        };
        match id() {
            Ok(id) => self.note(id, outcome),
            Err(_) => *self.unexpected.lock() = Some(answer.clone()),
        }
        true
    }
}

/// Clients at work.
pub(super) struct Transfers {
    pub(super) told: Arc<Told>,
    stop: Arc<AtomicBool>,
    hurry: Arc<AtomicBool>,
    clients: JoinSet<()>,
}

impl Transfers {
    /// Moves money between `banks` from now on, through any node.
    pub(super) fn start(client: &Client, urls: &[String], banks: usize) -> Self {
        let told = Arc::<Told>::default();
        let stop = Arc::<AtomicBool>::default();
        let mut clients = JoinSet::new();
        let hurry = Arc::<AtomicBool>::default();
        for number in 0..sizes::of_this_run().clients {
            let mover = Mover {
                number,
                client: client.with_limit(ANSWER),
                urls: urls.to_vec(),
                banks,
                told: Arc::clone(&told),
            };
            clients.spawn(mover.run(Arc::clone(&stop), Arc::clone(&hurry)));
        }
        Self { told, stop, hurry, clients }
    }

    /// All clients work from now on.
    pub(super) fn hurry(&self) {
        self.hurry.store(true, Ordering::SeqCst);
    }

    /// Waits until every client has an answer to its last transfer.
    pub(super) async fn finish(mut self) -> Arc<Told> {
        self.stop.store(true, Ordering::SeqCst);
        while self.clients.join_next().await.is_some() {}
        self.told
    }
}

struct Mover {
    number: usize,
    client: Client,
    urls: Vec<String>,
    banks: usize,
    told: Arc<Told>,
}

impl Mover {
    async fn run(self, stop: Arc<AtomicBool>, hurry: Arc<AtomicBool>) {
        // Not all at the same moment.
        tokio::time::sleep(PACE * u32::try_from(self.number % 20).unwrap_or_default() / 20).await;
        let mut ticks = tokio::time::interval(PACE);
        if self.number >= RATE {
            // Only the first clients make up for transfers that a fault prevented. If all of them did, the machine would not keep
            // up.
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

    /// Makes one transfer: repeats the same request at one node after another until one of them knows the outcome.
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
            let answer = self.client.call(Method::POST, &url, Some(&key), Some(&body)).await;
            if answer.is_ok_and(|answer| self.told.takes(&answer)) {
                return;
            }
            self.told.repeats.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
