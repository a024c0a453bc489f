//! Records every message, to compare what the hub promised with what arrived.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::receiver::Receiver;

/// What the hub promised for a message it answered with 2xx.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// The target will accept it at least once.
    Arrives,
    /// It was cancelled with `may_have_arrived: false`: if it ever arrived, the target refused it.
    Never,
    /// It is cancelled, but may have arrived before.
    Cancelled,
    /// A cancellation without an answer may still take effect: the target will accept it, or it ends as cancelled.
    ArrivesOrCancelled,
    /// It only has to exist: it may still wait when the test ends.
    Either,
}

/// Promises by message id, and the counters of the senders.
#[derive(Debug, Default)]
pub struct Ledger {
    promises: Mutex<HashMap<String, Promise>>,
    unexpected: Mutex<Vec<String>>,
    unanswered: AtomicUsize,
    repeats: AtomicUsize,
}

/// The result of all promises.
#[derive(Clone, Debug, Default)]
pub struct Balance {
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
    pub broken: Vec<String>,
}

/// Counts a request as unanswered until it is dropped.
#[derive(Debug)]
pub struct Unanswered<'a>(&'a Ledger);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        self.0.unanswered.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Ledger {
    /// Records a promise; a later one replaces it.
    pub fn promise(&self, id: &str, promise: Promise) {
        self.promises.lock().insert(id.to_owned(), promise);
    }

    /// A copy of all promises.
    pub fn promises(&self) -> HashMap<String, Promise> {
        self.promises.lock().clone()
    }

    /// How many messages were answered with 2xx.
    pub fn accepted(&self) -> usize {
        self.promises.lock().len()
    }

    /// Records an answer that should not have come.
    pub fn unexpected(&self, what: String) {
        self.unexpected.lock().push(what);
    }

    /// Fails the test if there was an answer that should not have come.
    ///
    /// # Errors
    /// There was such an answer; the error shows the first few.
    pub fn as_expected(&self) -> anyhow::Result<()> {
        let unexpected = self.unexpected.lock();
        let count = unexpected.len();
        let first = unexpected.iter().take(3).collect::<Vec<_>>();
        anyhow::ensure!(count == 0, "{count} unexpected answers, the first: {first:#?}");
        Ok(())
    }

    /// Counts a request as unanswered until the guard is dropped.
    pub fn request(&self) -> Unanswered<'_> {
        self.unanswered.fetch_add(1, Ordering::SeqCst);
        Unanswered(self)
    }

    /// Number of requests without an answer.
    pub fn waiting(&self) -> usize {
        self.unanswered.load(Ordering::SeqCst)
    }

    /// Counts a request that got no answer, or one that asks to try again.
    pub fn repeated(&self) {
        self.repeats.fetch_add(1, Ordering::Relaxed);
    }

    /// How many requests had to be repeated.
    pub fn repeats(&self) -> usize {
        self.repeats.load(Ordering::Relaxed)
    }

    /// Compares the promises with what arrived at any of these receivers.
    pub fn balance(&self, receivers: &[&Receiver]) -> Balance {
        let promises = self.promises();
        let arrivals: HashMap<_, _> = receivers.iter().flat_map(|receiver| receiver.arrivals()).collect();
        let taken: HashSet<_> =
            receivers.iter().flat_map(|receiver| receiver.all_taken().into_keys()).collect();
        let mut balance = Balance { accepted: promises.len(), ..Balance::default() };
        balance.duplicated = arrivals.values().filter(|attempts| attempts.len() > 1).count();
        for (id, promise) in promises {
            match promise {
                Promise::Arrives => {
                    balance.due += 1;
                    if !taken.contains(&id) {
                        balance.missing.push(id);
                    }
                }
                Promise::Never => {
                    balance.cancelled += 1;
                    if receivers.iter().any(|receiver| receiver.kept(&id) > 0) {
                        balance.broken.push(id);
                    }
                }
                Promise::ArrivesOrCancelled if !taken.contains(&id) => balance.undecided.push(id),
                Promise::ArrivesOrCancelled | Promise::Cancelled | Promise::Either => {}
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
    use crate::receiver::Mood;

    #[tokio::test]
    async fn the_balance_finds_what_is_wrong() -> anyhow::Result<()> {
        let receiver = Receiver::start(Duration::ZERO).await?;
        let client = Client::new("hub")?;
        let url = format!("{}/messages", receiver.url());
        for id in ["once", "twice", "twice", "broken", "either"] {
            client.call(Method::POST, &url, Some(id), None).await?.success()?;
        }
        receiver.set_mood(Mood::Refuses(503, None));
        client.call(Method::POST, &url, Some("refused"), None).await?;
        let ledger = Ledger::default();
        for id in ["once", "twice", "missing"] {
            ledger.promise(id, Promise::Arrives);
        }
        ledger.promise("broken", Promise::Never);
        ledger.promise("kept", Promise::Never);
        ledger.promise("refused", Promise::Never);
        ledger.promise("either", Promise::ArrivesOrCancelled);
        ledger.promise("undecided", Promise::ArrivesOrCancelled);
        let balance = ledger.balance(&[&receiver]);
        assert_eq!((balance.accepted, balance.due, balance.cancelled, balance.duplicated), (8, 3, 3, 1));
        assert_eq!(balance.undecided, ["undecided"]);
        assert_eq!(
            (balance.missing, balance.broken),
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
