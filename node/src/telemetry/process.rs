//! Metrics of the process: memory, CPU, descriptors, threads, network, and which build it is.

use std::sync::Arc;

use hub_platform::InterfaceTraffic;
use hub_tls::Tls;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, Opts, Registry, register_int_gauge_vec_with_registry};

use super::certificates::CertificateCollector;
use super::disk::DiskCollector;
use crate::settings::Settings;

/// Registers them.
///
/// # Errors
/// A name is taken.
pub fn register(registry: &Registry) -> Result<(), prometheus::Error> {
    if let Some(process) = hub_platform::process_collector() {
        registry.register(process)?;
    }
    registry.register(Box::new(NetworkCollector::new()?))?;
    let build = register_int_gauge_vec_with_registry!(
        "hub_build_info",
        "Version and build profile of this node; always 1",
        &["version", "profile"],
        registry
    )?;
    let profile = if cfg!(debug_assertions) { "debug" } else { "release" };
    build.with_label_values(&[env!("CARGO_PKG_VERSION"), profile]).set(1);
    Ok(())
}

/// Adds metrics of the disk and the certificates that a node uses.
///
/// # Errors
/// A name is taken.
pub fn register_files(
    registry: &Registry,
    settings: &Settings,
    raft: Arc<Tls>,
    rest: Arc<Tls>,
) -> Result<(), prometheus::Error> {
    let config = settings.current();
    let disk =
        DiskCollector::new(config.node.data.clone(), settings.select(|now| now.messages.disk_limit()))?;
    registry.register(Box::new(disk))?;
    registry.register(Box::new(CertificateCollector::new(&config, raft, rest)?))
}

/// Bytes over the network interfaces of this process's network namespace, read whenever metrics are
/// collected.
struct NetworkCollector {
    received: IntCounterVec,
    sent: IntCounterVec,
    /// Held by one reader at a time, which advances the counters to the system's values.
    collect_lock: Mutex<()>,
}

impl NetworkCollector {
    fn new() -> Result<Self, prometheus::Error> {
        let counter = |name: &str, help: &str| IntCounterVec::new(Opts::new(name, help), &["interface"]);
        Ok(Self {
            received: counter("hub_network_received_bytes_total", "Bytes received, by interface")?,
            sent: counter("hub_network_sent_bytes_total", "Bytes sent, by interface")?,
            collect_lock: Mutex::default(),
        })
    }
}

impl Collector for NetworkCollector {
    fn desc(&self) -> Vec<&Desc> {
        [self.received.desc(), self.sent.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _reading = self.collect_lock.lock();
        for InterfaceTraffic { name, received, sent } in hub_platform::network_traffic() {
            for (counter, now) in [(&self.received, received), (&self.sent, sent)] {
                let total = counter.with_label_values(&[name.as_str()]);
                total.inc_by(u64::try_from(now).unwrap_or(0).saturating_sub(total.get()));
            }
        }
        [self.received.collect(), self.sent.collect()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_memory_cpu_and_network() {
        let registry = Registry::new();
        register(&registry).unwrap();
        let names: Vec<_> = registry.gather().iter().map(|family| family.name().to_owned()).collect();
        for wanted in [
            "process_resident_memory_bytes",
            "process_cpu_seconds_total",
            "hub_build_info",
            "hub_network_sent_bytes_total",
        ] {
            assert!(names.iter().any(|name| name == wanted), "{wanted} is missing in {names:?}");
        }
    }
}
