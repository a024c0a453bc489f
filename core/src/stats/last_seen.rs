//! When an event last happened to each service.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::id::ServiceName;

/// Only names that come and go can reach it.
const MAX_SERVICES: usize = 10_000;

#[derive(Default)]
pub(super) struct LastSeen(Mutex<HashMap<ServiceName, Instant>>);

impl LastSeen {
    pub(super) fn note(&self, service: &ServiceName, now: Instant) {
        let mut times = self.0.lock();
        if let Some(last) = times.get_mut(service) {
            *last = now;
            return;
        }

        if times.len() >= MAX_SERVICES {
            let oldest = times.values().min().copied();
            times.retain(|_, last| Some(*last) != oldest);
        }
        times.insert(service.clone(), now);
    }

    pub(super) fn ages(&self, now: Instant) -> HashMap<ServiceName, Duration> {
        let times = self.0.lock();
        times.iter().map(|(service, last)| (service.clone(), now.saturating_duration_since(*last))).collect()
    }
}
