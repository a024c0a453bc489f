//! Redis.

use std::time::Duration;

use hub_node_workers::clock::HubClock;
use hub_storage::redis::probe;

use super::Finding;
use crate::cache::options;
use crate::config::Config;

const PART: &str = "redis";
/// Time limit for the whole check.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn diagnose(config: &Config) -> Option<Finding> {
    // The id of the cluster is not known yet; its keys will have the same form.
    let options = match options(config, 0) {
        Ok(options) => options?,
        Err(error) => return Some(Finding::failing(PART, error.code, error.detail)),
    };
    Some(match probe(&options, &HubClock::default(), TIMEOUT).await {
        Ok(report) => {
            let version = report.version.map(|version| format!(" {version}")).unwrap_or_default();
            let micros = report.round_trip.as_micros();
            Finding::ok(PART, format!("Redis{version} answers within {micros} µs"))
        }
        Err(fault) => {
            let cure = "This is not urgent. Until it is fixed, each node may limit rates by itself, and copies of breakers may be missing in Redis. \
                The hub needs one stable address of the primary: it asks no Sentinel. With TLS, it needs `tls-auth-clients no` or `optional`.";
            Finding::degraded(PART, format!("{}: {fault}", options.endpoint), cure)
        }
    })
}
