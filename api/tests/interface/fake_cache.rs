//! A shared cache in memory, with the real rate limits and a clock that tests set.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use hub_core::id::MessageId;
use hub_core::limit::{Gcra, LimitDecision, LimitKey, LimitRequest, decide};
use hub_core::message::Record;
use hub_core::port::{CacheError, SharedCache};
use parking_lot::Mutex;

#[derive(Default)]
pub struct FakeCache {
    /// The time in milliseconds.
    pub now: AtomicU64,
    /// Whether every call fails.
    pub down: AtomicBool,
    /// The requests for permits.
    pub requests: Mutex<Vec<LimitRequest>>,
    /// The cached records, with the time for which each is to be kept.
    pub kept: Mutex<HashMap<MessageId, (Record, Duration)>>,
    meters: Mutex<HashMap<LimitKey, Gcra>>,
}

impl FakeCache {
    fn check(&self) -> Result<(), CacheError> {
        if self.down.load(Ordering::SeqCst) { Err(CacheError("down".to_owned())) } else { Ok(()) }
    }
}

#[async_trait]
impl SharedCache for FakeCache {
    async fn take_permits(&self, ask: &LimitRequest) -> Result<LimitDecision, CacheError> {
        self.check()?;
        self.requests.lock().push(ask.clone());
        let mut kept = self.meters.lock();
        let mut meters: Vec<Gcra> =
            ask.demands().map(|demand| kept.get(&demand.key).copied().unwrap_or_default()).collect();
        let verdict = decide(ask, &mut meters, self.now.load(Ordering::SeqCst) * 1_000_000);
        kept.extend(ask.demands().map(|demand| demand.key.clone()).zip(meters));
        Ok(verdict)
    }

    async fn get_finished(&self, id: MessageId) -> Result<Option<Record>, CacheError> {
        self.check()?;
        Ok(self.kept.lock().get(&id).map(|(record, _)| record.clone()))
    }

    async fn put_finished(&self, record: &Record, time: Duration) -> Result<(), CacheError> {
        self.check()?;
        self.kept.lock().insert(record.message.id, (record.clone(), time));
        Ok(())
    }

    async fn forget_finished(&self, ids: &[MessageId]) {
        self.kept.lock().retain(|id, _| !ids.contains(id));
    }
}
