//! Examines a Redis server, as `message-hub doctor` does before a node needs it.

use std::time::Duration;

use hub_core::port::Clock;
use hub_core::time::Timestamp;

use super::breaker_projection;
use super::client::CacheClient;
use super::error::ClientError;
use super::options::Options;

/// The findings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The server's version, if its user may read it.
    pub version: Option<String>,
    /// What happens when its memory is full (`maxmemory-policy`), if its user may read it.
    pub eviction: Option<String>,
    /// The time on its clock. It may differ from the cluster's, because rates are counted by this clock
    /// alone.
    pub clock: Timestamp,
    /// How long one decision took.
    pub round_trip: Duration,
}

/// Connects, tries everything that a node does, and reads information about the server. Waits at most
/// `limit`.
///
/// # Errors
/// The problem, with its remedy.
pub async fn probe(options: &Options, clock: &dyn Clock, timeout: Duration) -> Result<Report, ClientError> {
    match tokio::time::timeout(timeout, inspect(options, clock, timeout)).await {
        Ok(found) => found,
        Err(_) => Err(ClientError::Timeout(timeout)),
    }
}

async fn inspect(options: &Options, clock: &dyn Clock, timeout: Duration) -> Result<Report, ClientError> {
    let client = CacheClient::new(options)?;
    // The first decision also connects and loads the script.
    client.health_check(timeout).await?;
    let started = clock.instant();
    client.health_check(timeout).await?;
    let round_trip = clock.instant().saturating_duration_since(started);
    let mut connection = client.manager();
    breaker_projection::check_permissions(&mut connection, &options.namespace).await?;
    let (seconds, micros): (i64, i64) = redis::cmd("TIME").query_async(&mut connection).await?;
    // Information that the user may not read is left out, because nothing depends on it.
    let info: String = redis::cmd("INFO").query_async(&mut connection).await.unwrap_or_default();
    Ok(Report {
        version: field(&info, "valkey_version").or_else(|| field(&info, "redis_version")),
        eviction: field(&info, "maxmemory_policy"),
        clock: Timestamp::from_millis(seconds.saturating_mul(1_000).saturating_add(micros / 1_000)),
        round_trip,
    })
}

/// The value of a line `name:value` in the output of `INFO`.
fn field(info: &str, name: &str) -> Option<String> {
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(line.trim().to_owned())
}
