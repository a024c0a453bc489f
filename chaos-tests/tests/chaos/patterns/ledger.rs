//! What was published under each key, and what each subscriber has processed.

use std::collections::BTreeMap;

use serde::Deserialize;

pub(super) const SUBSCRIBERS: [&str; 3] = ["pushed", "pulled", "deferring"];

/// The body of a delivery.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Delivery {
    pub(super) id: String,
    pub(super) attempt: u32,
    target_service: String,
    publication_id: String,
    ordering_key: String,
    /// The position within its key.
    content: usize,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// By key, the ids of its publications.
    published: BTreeMap<String, Vec<String>>,
    /// By subscriber and key, the first successful delivery of each publication.
    processed: BTreeMap<(String, String), Vec<Delivery>>,
    attempts: Vec<Delivery>,
    out_of_order: Vec<Delivery>,
}

impl Ledger {
    pub(super) fn publish(&mut self, key: &str, id: &str) {
        self.published.entry(key.to_owned()).or_default().push(id.to_owned());
    }

    /// Records an attempt, and returns whether it succeeds. Every tenth fails.
    pub(super) fn attempt(&mut self, delivery: &Delivery) -> bool {
        self.attempts.push(delivery.clone());
        let succeeds = !self.attempts.len().is_multiple_of(10);
        let processed = self
            .processed
            .entry((delivery.target_service.clone(), delivery.ordering_key.clone()))
            .or_default();
        if delivery.content > processed.len() {
            self.out_of_order.push(delivery.clone());
        } else if succeeds && delivery.content == processed.len() {
            processed.push(delivery.clone());
        }
        succeeds
    }

    pub(super) fn attempts(&self) -> usize {
        self.attempts.len()
    }

    fn processed(&self, subscriber: &str, key: &str) -> &[Delivery] {
        self.processed.get(&(subscriber.to_owned(), key.to_owned())).map_or(&[], Vec::as_slice)
    }

    /// How many publications of a key its slowest subscriber has not processed.
    pub(super) fn lag(&self, key: &str) -> usize {
        let slowest = SUBSCRIBERS.iter().map(|subscriber| self.processed(subscriber, key).len()).min();
        self.published.get(key).map_or(0, Vec::len).saturating_sub(slowest.unwrap_or_default())
    }

    pub(super) fn total_lag(&self) -> usize {
        self.published.keys().map(|key| self.lag(key)).sum()
    }

    /// Checks that each subscriber got each publication, under one id, and never before it had processed the
    /// previous one.
    pub(super) fn verify(&self) -> anyhow::Result<()> {
        anyhow::ensure!(self.out_of_order.is_empty(), "out of order: {:?}", self.out_of_order);
        for (key, published) in &self.published {
            for subscriber in SUBSCRIBERS {
                let processed = self.processed(subscriber, key);
                let is_complete = processed.iter().map(|delivery| &delivery.publication_id).eq(published);
                anyhow::ensure!(is_complete, "{subscriber} got {processed:?} instead of {published:?}");
            }
        }
        for attempt in &self.attempts {
            let first = self.processed(&attempt.target_service, &attempt.ordering_key).get(attempt.content);
            anyhow::ensure!(
                first.is_some_and(|first| first.id == attempt.id),
                "two ids: {attempt:?}, {first:?}"
            );
        }
        Ok(())
    }
}
