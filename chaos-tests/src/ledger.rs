//! Records every message, to compare what the hub promised with what arrived.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::receiver::Receiver;

/// What the hub promised for a message it answered with 2xx.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expectation {
    /// The target will accept it at least once.
    Arrives,
    /// It was cancelled with `may_have_arrived: false`: if it ever arrived, the target refused it.
    Never,
    /// It is cancelled, but may have arrived before.
    Cancelled,
    /// A cancellation without an answer may still take effect: the target will accept it, or it ends as
    /// cancelled.
    ArrivesOrCancelled,
    /// It only has to exist: it may still wait when the test ends.
    Either,
}

/// Expectations by message id, and the counters of the senders.
#[derive(Debug, Default)]
pub struct Ledger {
    expectations: Mutex<HashMap<String, Expectation>>,
    unexpected: Mutex<Vec<String>>,
    unanswered: AtomicUsize,
    retries: AtomicUsize,
}

/// The result of all expectations.
#[derive(Clone, Debug, Default)]
pub struct LedgerReport {
    /// Messages that the hub answered with 2xx.
    pub accepted: usize,
    /// How many of them had to arrive.
    pub due: usize,
    /// Those of them that the target did not accept.
    pub missing: Vec<String>,
    /// Messages that the target did not accept, and that must therefore end as cancelled.
    pub undecided: Vec<String>,
    /// Messages that arrived more than once.
    pub duplicated: usize,
    /// Messages that were certainly cancelled.
    pub cancelled: usize,
    /// Those of them that arrived nevertheless and were not refused.
    pub violated: Vec<String>,
}

/// Counts a request as unanswered until it is dropped.
#[derive(Debug)]
pub struct PendingRequest<'a>(&'a Ledger);

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.0.unanswered.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Ledger {
    /// Records an expectation; a later one replaces it.
    pub fn set_expectation(&self, id: &str, expectation: Expectation) {
        self.expectations.lock().insert(id.to_owned(), expectation);
    }

    /// A copy of all expectations.
    pub fn expectations(&self) -> HashMap<String, Expectation> {
        self.expectations.lock().clone()
    }

    /// How many messages were answered with 2xx.
    pub fn accepted(&self) -> usize {
        self.expectations.lock().len()
    }

    /// Records an answer that should not have come.
    pub fn unexpected(&self, what: String) {
        self.unexpected.lock().push(what);
    }

    /// Fails the test if there was an answer that should not have come.
    ///
    /// # Errors
    /// There was such an answer; the error shows the first few.
    pub fn check_no_unexpected(&self) -> anyhow::Result<()> {
        let unexpected = self.unexpected.lock();
        let count = unexpected.len();
        let first = unexpected.iter().take(3).collect::<Vec<_>>();
        anyhow::ensure!(count == 0, "{count} unexpected answers, the first: {first:#?}");
        Ok(())
    }

    /// Counts a request as unanswered until the guard is dropped.
    pub fn begin_request(&self) -> PendingRequest<'_> {
        self.unanswered.fetch_add(1, Ordering::SeqCst);
        PendingRequest(self)
    }

    /// Number of requests without an answer.
    pub fn pending_requests(&self) -> usize {
        self.unanswered.load(Ordering::SeqCst)
    }

    /// Counts a request that got no answer, or one that asks to try again.
    pub fn count_retry(&self) {
        self.retries.fetch_add(1, Ordering::Relaxed);
    }

    /// How many requests had to be repeated.
    pub fn retries(&self) -> usize {
        self.retries.load(Ordering::Relaxed)
    }

    /// Compares the expectations with what arrived at any of these receivers.
    pub fn report(&self, receivers: &[&Receiver]) -> LedgerReport {
        let expectations = self.expectations();
        let arrivals: HashMap<_, _> = receivers.iter().flat_map(|receiver| receiver.arrivals()).collect();
        let taken: HashSet<_> =
            receivers.iter().flat_map(|receiver| receiver.all_accepted().into_keys()).collect();
        let mut balance = LedgerReport { accepted: expectations.len(), ..LedgerReport::default() };
        balance.duplicated = arrivals.values().filter(|attempts| attempts.len() > 1).count();
        for (id, expectation) in expectations {
            match expectation {
                Expectation::Arrives => {
                    balance.due += 1;
                    if !taken.contains(&id) {
                        balance.missing.push(id);
                    }
                }
                Expectation::Never => {
                    balance.cancelled += 1;
                    if receivers.iter().any(|receiver| receiver.not_rejected(&id) > 0) {
                        balance.violated.push(id);
                    }
                }
                Expectation::ArrivesOrCancelled if !taken.contains(&id) => balance.undecided.push(id),
                Expectation::ArrivesOrCancelled | Expectation::Cancelled | Expectation::Either => {}
            }
        }
        balance
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hyper::Method;

    use super::*;
    use crate::client::Client;
    use crate::receiver::Behavior;

    #[tokio::test]
    async fn the_balance_finds_what_is_wrong() -> anyhow::Result<()> {
        let receiver = Receiver::start(Duration::ZERO).await?;
        let client = Client::new("hub")?;
        let url = format!("{}/messages", receiver.url());
        for id in ["once", "twice", "twice", "broken", "either"] {
            client.call(Method::POST, &url, Some(id), None).await?.success()?;
        }
        receiver.set_behavior(Behavior::Rejects(503, None));
        client.call(Method::POST, &url, Some("refused"), None).await?;
        let ledger = Ledger::default();
        for id in ["once", "twice", "missing"] {
            ledger.set_expectation(id, Expectation::Arrives);
        }
        ledger.set_expectation("broken", Expectation::Never);
        ledger.set_expectation("kept", Expectation::Never);
        ledger.set_expectation("refused", Expectation::Never);
        ledger.set_expectation("either", Expectation::ArrivesOrCancelled);
        ledger.set_expectation("undecided", Expectation::ArrivesOrCancelled);
        let balance = ledger.report(&[&receiver]);
        assert_eq!((balance.accepted, balance.due, balance.cancelled, balance.duplicated), (8, 3, 3, 1));
        assert_eq!(balance.undecided, ["undecided"]);
        assert_eq!(
            (balance.missing, balance.violated),
            (vec!["missing".to_owned()], vec!["broken".to_owned()])
        );
        Ok(())
    }

    #[tokio::test]
    async fn deliveries_in_flight_are_counted_until_they_are_answered_or_cut() -> anyhow::Result<()> {
        let receiver = Receiver::start(Duration::from_secs(3600)).await?;
        let client = Client::new("hub")?;
        let url = format!("{}/messages", receiver.url());
        let call = client.call(Method::POST, &url, Some("held"), None);
        tokio::select! {
            answer = call => anyhow::bail!("answered too soon: {answer:?}"),
            seen = crate::wait::until("in flight", Duration::from_secs(30), async || {
                Ok((receiver.in_flight() == 1).then_some(()))
            }) => seen?,
        }
        // The caller is gone, like a killed hub.
        crate::wait::until("cut", Duration::from_secs(30), async || {
            Ok((receiver.in_flight() == 0).then_some(()))
        })
        .await?;
        assert_eq!(receiver.arrivals().len(), 1);
        Ok(())
    }
}
