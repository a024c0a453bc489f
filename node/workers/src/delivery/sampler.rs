//! Samples each target's deliveries in flight, its limit, its bottleneck and its paused tenants, for the
//! metrics and the statistics.

use std::time::Duration;

use hub_core::concurrency::Bottleneck;
use hub_core::id::ServiceName;
use hub_core::stats::{Bottlenecks, Concurrency, PausedTenants, Recorder};

use super::metrics::Metrics;
use super::shared::Shared;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The limits that targets have run into since the last sample.
#[derive(Debug, Default)]
pub(super) struct Sampler(Bottlenecks);

impl Sampler {
    /// Notes why the target has got no more deliveries.
    pub(super) fn note(&mut self, target: &ServiceName, bottleneck: Option<Bottleneck>) {
        if let Some(bottleneck) = bottleneck {
            self.0.insert(target.clone(), bottleneck);
        }
    }

    pub(super) fn sample(&mut self, shared: &Shared, metrics: &Metrics, stats: &Recorder) {
        // The limits of a former leader would add to those of the present one.
        let limits = if shared.is_delivering() { shared.breakers.adaptive_limits() } else { Vec::new() };

        let table = shared.table.lock();
        let sample = |(target, limit): (ServiceName, u16)| {
            let in_flight = table.messages(&target);
            (target, Concurrency { in_flight, limit: limit.into() })
        };
        let samples: Vec<_> = limits.into_iter().map(sample).collect();
        let bytes = table.bytes();
        drop(table);

        let bottlenecks = std::mem::take(&mut self.0);
        metrics.set_concurrency(&samples, bytes);
        stats.sample_deliveries(&samples, bottlenecks);

        let paused =
            if shared.is_delivering() { shared.breakers.list_paused_tenants() } else { PausedTenants::new() };
        metrics.set_paused_tenants(&paused);
        stats.set_paused_tenants(paused);
    }
}
