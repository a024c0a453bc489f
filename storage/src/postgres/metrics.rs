//! The Prometheus metrics of the store's database.

use std::time::Duration;

use prometheus::{
    Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, Registry,
    register_histogram_vec_with_registry, register_int_counter_vec_with_registry,
    register_int_gauge_with_registry,
};

use super::error::PgError;

/// The collectors of all connections of a store.
#[derive(Clone, Debug)]
pub struct Metrics {
    seconds: HistogramVec,
    failures: IntCounterVec,
    /// How far vacuum lags behind.
    pub(super) vacuum_lag: IntGauge,
}

/// The collectors for one kind of use.
#[derive(Clone, Debug)]
pub(super) struct ConnectionMetrics {
    seconds: Histogram,
    failures: IntCounter,
}

impl Metrics {
    /// Creates and registers the collectors.
    ///
    /// # Errors
    /// The collectors are already registered.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            seconds: register_histogram_vec_with_registry!(
                "hub_postgres_use_seconds",
                "Time that a PostgreSQL statement or transaction used a connection, in seconds, by use",
                &["use"],
                vec![0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0],
                registry
            )?,
            failures: register_int_counter_vec_with_registry!(
                "hub_postgres_failures_total",
                "Failed PostgreSQL connections, and statements or transactions without an answer, by use",
                &["use"],
                registry
            )?,
            vacuum_lag: register_int_gauge_with_registry!(
                "hub_postgres_vacuum_lag_transactions",
                "Transactions begun since the oldest one that keeps PostgreSQL from removing deleted rows",
                registry
            )?,
        })
    }

    /// The collectors for connections with this use.
    pub(super) fn for_use(&self, kind: &str) -> ConnectionMetrics {
        ConnectionMetrics {
            seconds: self.seconds.with_label_values(&[kind]),
            failures: self.failures.with_label_values(&[kind]),
        }
    }
}

impl ConnectionMetrics {
    /// Records how long a connection was used.
    pub(super) fn observe<T>(&self, elapsed: Duration, result: &Result<T, PgError>) {
        match result {
            Ok(_) | Err(PgError::Rejected { .. }) => self.seconds.observe(elapsed.as_secs_f64()),
            Err(
                PgError::Indeterminate { .. }
                | PgError::Unreachable(_)
                | PgError::Blocked(_)
                | PgError::Corrupt(_),
            ) => self.failures.inc(),
        }
    }

    /// Records that no connection was available.
    pub(super) fn record_unreachable(&self) {
        self.failures.inc();
    }
}
