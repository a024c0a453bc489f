//! Load shedding. The busier the node is, the more it refuses, least important first: batches, then messages
//! of low, normal and high priority, then every request except those that show and operate the hub itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hub_core::message::Priority;
use hub_core::reloadable::Reloadable;
use prometheus::IntGauge;

use crate::options::Options;

/// The kinds of work that may be refused to keep the node responsive, least important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShedClass {
    /// A batch of messages: its sender can wait.
    Batch,
    /// A message of priority 0 to 3.
    Low,
    /// A message of priority 4 to 6.
    Normal,
    /// A message of priority 7 to 9, and every other request.
    High,
}

impl ShedClass {
    /// The class of one message.
    pub(crate) const fn of(priority: Priority) -> Self {
        match priority.get() {
            0..=3 => Self::Low,
            4..=6 => Self::Normal,
            _ => Self::High,
        }
    }

    /// Accepted while less than this percentage of the node's capacity is in use.
    const fn max_load_percent(self) -> usize {
        match self {
            Self::Batch => 50,
            Self::Low => 65,
            Self::Normal => 80,
            Self::High => 100,
        }
    }

    /// The label for its refusals in metrics.
    pub(crate) const fn reason(self) -> &'static str {
        match self {
            Self::Batch => "shed_batch",
            Self::Low => "shed_low",
            Self::Normal => "shed_normal",
            Self::High => "in_flight",
        }
    }
}

/// The requests in flight and the bytes of their bodies, with their limits.
#[derive(Debug)]
pub(crate) struct LoadShedder {
    requests: AtomicUsize,
    /// Those of the requests that only wait for a message.
    waiting: AtomicUsize,
    bytes: AtomicUsize,
    /// Holds the limits.
    options: Reloadable<Options>,
    gauge: IntGauge,
}

impl LoadShedder {
    pub(crate) fn new(options: Reloadable<Options>, gauge: IntGauge) -> Arc<Self> {
        let requests = AtomicUsize::new(0);
        let bytes = AtomicUsize::new(0);
        Arc::new(Self { requests, waiting: AtomicUsize::new(0), bytes, options, gauge })
    }

    /// Counts a new request, and says whether it is within the limit.
    pub(crate) fn enter(self: &Arc<Self>) -> (InFlight, bool) {
        let before = self
            .requests
            .fetch_add(1, Ordering::Relaxed)
            .saturating_sub(self.waiting.load(Ordering::Relaxed));
        self.gauge.inc();
        (InFlight(Arc::clone(self)), before < self.options.get().max_in_flight)
    }

    /// Stops counting a request while it waits for a message.
    pub(crate) fn begin_wait(self: &Arc<Self>) -> IdleRequest {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.gauge.dec();
        IdleRequest(Arc::clone(self))
    }

    /// Reserves memory for a body, and says whether it is within the limit.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> (BodyReservation, bool) {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let is_enough = before.saturating_add(bytes) <= self.options.get().max_body_memory;
        (BodyReservation { load: Arc::clone(self), bytes }, is_enough)
    }

    /// Whether a request of this class, which is counted already, is accepted at this moment.
    pub(crate) fn admits(&self, class: ShedClass) -> bool {
        let requests =
            self.requests.load(Ordering::Relaxed).saturating_sub(1 + self.waiting.load(Ordering::Relaxed));
        let bytes = self.bytes.load(Ordering::Relaxed);
        let options = self.options.get();
        let under =
            |used: usize, max: usize| used.saturating_mul(100) < max.saturating_mul(class.max_load_percent());
        // A single body that fits is not refused for its size alone.
        under(requests, options.max_in_flight) && (requests == 0 || under(bytes, options.max_body_memory))
    }
}

/// A request in flight.
#[derive(Debug)]
pub(crate) struct InFlight(Arc<LoadShedder>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
        self.0.gauge.dec();
    }
}

/// A request that waits for a message.
#[derive(Debug)]
pub(crate) struct IdleRequest(Arc<LoadShedder>);

impl Drop for IdleRequest {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
        self.0.gauge.inc();
    }
}

/// Memory reserved for one body.
#[derive(Debug)]
pub(crate) struct BodyReservation {
    load: Arc<LoadShedder>,
    bytes: usize,
}

impl Drop for BodyReservation {
    fn drop(&mut self) {
        self.load.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [ShedClass; 4] = [ShedClass::Batch, ShedClass::Low, ShedClass::Normal, ShedClass::High];

    fn load(max_in_flight: usize, max_body_memory: usize) -> Arc<LoadShedder> {
        let options = Options { max_in_flight, max_body_memory, ..Options::default() };
        LoadShedder::new(options.into(), IntGauge::new("a", "a").unwrap())
    }

    fn taken(load: &LoadShedder) -> Vec<ShedClass> {
        ALL.into_iter().filter(|class| load.admits(*class)).collect()
    }

    #[test]
    fn the_busier_the_less_is_taken() {
        let load = load(100, 1_000);
        let mut places = Vec::new();
        let mut refused = Vec::new();
        let mut before = ALL.to_vec();
        for number in 1..=101 {
            let (in_flight, free) = load.enter();
            assert_eq!(free, number <= 100);
            places.push(in_flight);
            let now = taken(&load);
            refused.extend(before.iter().filter(|class| !now.contains(class)).map(|class| (number, *class)));
            before = now;
        }
        let expected =
            [(51, ShedClass::Batch), (66, ShedClass::Low), (81, ShedClass::Normal), (101, ShedClass::High)];
        assert_eq!(refused, expected);
        drop(places);
        assert_eq!(taken(&load), ALL);
    }

    #[test]
    fn bodies_count_like_requests() {
        let load = load(100, 1_000);
        let (_first, _) = load.enter();
        let (reservation, free) = load.reserve(700);
        assert!(free);
        assert_eq!(taken(&load), ALL, "alone it takes what fits");
        let (_second, _) = load.enter();
        assert_eq!(taken(&load), [ShedClass::Normal, ShedClass::High]);
        assert!(!load.reserve(400).1);
        drop(reservation);
        assert_eq!(taken(&load), ALL);
    }

    #[test]
    fn a_node_without_places_takes_nothing() {
        let load = load(0, 1_000);
        let (_place, free) = load.enter();
        assert!(!free && taken(&load).is_empty());
    }
}
