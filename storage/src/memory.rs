//! The cache of a node that has no shared one. It keeps rate limits alone: each live node allows its share of
//! the requests.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::id::MessageId;
use hub_core::limit::{Gcra, LimitDecision, LimitKey, LimitRequest, PermitDemand, decide};
use hub_core::message::Record;
use hub_core::port::{CacheError, Clock, SharedCache};
use parking_lot::Mutex;

/// Number of keys to keep before removing those with nothing to remember.
const MIN_SWEEP_SIZE: usize = 1_024;

/// Returns the number of live nodes, including this one.
pub type LiveNodes = Arc<dyn Fn() -> usize + Send + Sync>;

/// The shared cache of a single node, which shares nothing. Cheap to clone.
#[derive(Clone)]
pub struct LocalCache(Arc<Inner>);

struct Inner {
    clock: Arc<dyn Clock>,
    nodes: LiveNodes,
    started: Instant,
    meters: Mutex<Meters>,
}

#[derive(Default)]
struct Meters {
    by_key: HashMap<LimitKey, Gcra>,
    /// When the map reaches this size, meters that are full again are removed.
    sweep_at: usize,
}

impl LocalCache {
    /// Starts with all permits available. A limit is divided among the number of live nodes that `nodes`
    /// returns.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, nodes: LiveNodes) -> Self {
        let started = clock.instant();
        Self(Arc::new(Inner { clock, nodes, started, meters: Mutex::default() }))
    }

    /// Takes this node's share of permits.
    #[must_use]
    pub fn take_permits(&self, request: &LimitRequest) -> LimitDecision {
        let nodes = u32::try_from((self.0.nodes)()).unwrap_or(u32::MAX);
        let own =
            |demand: &PermitDemand| PermitDemand { rate: demand.rate.per_node(nodes), ..demand.clone() };
        let request = LimitRequest {
            caller: request.caller.as_ref().map(own),
            targets: request.targets.iter().map(own).collect(),
            atomic: request.atomic,
        };
        let elapsed = self.0.clock.instant().saturating_duration_since(self.0.started);
        let now = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        let mut stored = self.0.meters.lock();
        let mut meters: Vec<Gcra> =
            request.demands().map(|one| stored.by_key.get(&one.key).copied().unwrap_or_default()).collect();
        let decision = decide(&request, &mut meters, now);
        for (demand, meter) in request.demands().zip(meters) {
            stored.store(&demand.key, meter, now);
        }
        decision
    }

    /// The number of keys in memory.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.0.meters.lock().by_key.len()
    }
}

impl Meters {
    fn store(&mut self, key: &LimitKey, meter: Gcra, now: u64) {
        if let Some(existing) = self.by_key.get_mut(key) {
            *existing = meter;
        } else if !meter.is_full(now) {
            if self.by_key.len() >= self.sweep_at.max(MIN_SWEEP_SIZE) {
                self.by_key.retain(|_, meter| !meter.is_full(now));
                self.sweep_at = self.by_key.len() * 2;
            }
            self.by_key.insert(key.clone(), meter);
        }
    }
}

#[async_trait]
impl SharedCache for LocalCache {
    async fn take_permits(&self, request: &LimitRequest) -> Result<LimitDecision, CacheError> {
        Ok(self.take_permits(request))
    }

    /// Always empty: this node's own stores are just as close.
    async fn get_finished(&self, _id: MessageId) -> Result<Option<Record>, CacheError> {
        Ok(None)
    }

    async fn put_finished(&self, _record: &Record, _time: Duration) -> Result<(), CacheError> {
        Ok(())
    }

    async fn forget_finished(&self, _ids: &[MessageId]) {}
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

    use hub_core::limit::{LimitOutcome, Rate};
    use hub_core::time::Timestamp;

    use super::*;

    /// A clock set by the test.
    struct FakeClock(Instant, AtomicU64);

    impl Clock for FakeClock {
        fn now(&self) -> Timestamp {
            Timestamp::EPOCH
        }

        fn wall(&self) -> Timestamp {
            Timestamp::EPOCH
        }

        fn instant(&self) -> Instant {
            self.0 + Duration::from_secs(self.1.load(Ordering::SeqCst))
        }

        fn since_boot(&self) -> Duration {
            Duration::ZERO
        }
    }

    #[expect(clippy::disallowed_methods, reason = "some instant to count from")]
    fn clock() -> Arc<FakeClock> {
        Arc::new(FakeClock(Instant::now(), AtomicU64::new(0)))
    }

    fn limit_request(caller: &str, permits: u32) -> LimitRequest {
        let rate = Rate::per_second(9, 9).unwrap();
        LimitRequest {
            caller: Some(PermitDemand { key: LimitKey::Caller(caller.into()), rate, permits }),
            ..LimitRequest::default()
        }
    }

    fn taken(cache: &LocalCache, request: &LimitRequest) -> bool {
        cache.take_permits(request).caller.unwrap().outcome == LimitOutcome::Granted
    }

    #[test]
    fn a_limit_is_divided_among_the_live_nodes() {
        let clock = clock();
        let live = Arc::new(AtomicUsize::new(3));
        let seen = Arc::clone(&live);
        let cache = LocalCache::new(clock.clone(), Arc::new(move || seen.load(Ordering::SeqCst)));
        assert!(taken(&cache, &limit_request("a", 3)));
        assert!(!taken(&cache, &limit_request("a", 1)), "a third of nine");
        clock.1.store(1, Ordering::SeqCst);
        assert!(taken(&cache, &limit_request("a", 3)), "three a second");
        live.store(1, Ordering::SeqCst);
        clock.1.store(2, Ordering::SeqCst);
        assert!(taken(&cache, &limit_request("a", 9)), "alone: all of them");
    }

    #[test]
    fn a_caller_whose_permits_are_refilled_is_forgotten() {
        let clock = clock();
        let cache = LocalCache::new(clock.clone(), Arc::new(|| 1));
        for caller in 0..5_000 {
            clock.1.store(caller, Ordering::SeqCst);
            assert!(taken(&cache, &limit_request(&format!("caller-{caller}"), 1)));
        }
        assert!(cache.key_count() <= MIN_SWEEP_SIZE, "{}", cache.key_count());
        assert!(taken(&cache, &limit_request("caller-4999", 8)));
        assert!(!taken(&cache, &limit_request("caller-4999", 1)), "a caller that used some is remembered");
    }
}
