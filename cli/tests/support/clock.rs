//! A machine whose wall clock is wrong.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use hub_core::time::Timestamp;
use hub_node_workers::clock::{SystemTimeSource, TimeSource};

/// This machine, with a wall clock that a test sets wrong.
#[derive(Clone, Default)]
pub(crate) struct SkewedClockMachine(pub(crate) Arc<AtomicI64>);

impl TimeSource for SkewedClockMachine {
    fn wall(&self) -> Timestamp {
        let wall = SystemTimeSource.wall().as_millis();
        Timestamp::from_millis(wall + self.0.load(Ordering::SeqCst))
    }

    fn since_boot(&self) -> Duration {
        SystemTimeSource.since_boot()
    }

    fn instant(&self) -> Instant {
        SystemTimeSource.instant()
    }
}
