//! Examines a Redis server, as `message-hub doctor` does before a node needs it.

use std::time::Duration;

use hub_core::port::Clock;
use hub_core::time::Timestamp;

use super::copies;
use super::fault::Fault;
use super::link::Link;
use super::options::Options;

/// The findings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The server's version, if its user may read it.
    pub version: Option<String>,
    /// What happens when its memory is full (`maxmemory-policy`), if its user may read it.
    pub eviction: Option<String>,
    /// The time on its clock. It may differ from the cluster's, because rates are counted by this clock alone.
    pub clock: Timestamp,
    /// How long one decision took.
    pub round_trip: Duration,
}

/// Connects, tries everything that a node does, and reads information about the server. Waits at most `limit`.
///
/// # Errors
/// The problem, with its remedy.
pub async fn probe(options: &Options, clock: &dyn Clock, limit: Duration) -> Result<Report, Fault> {
    match tokio::time::timeout(limit, look(options, clock, limit)).await {
        Ok(found) => found,
        Err(_) => Err(Fault::Slow(limit)),
    }
}

async fn look(options: &Options, clock: &dyn Clock, limit: Duration) -> Result<Report, Fault> {
    let link = Link::new(options)?;
    // The first decision also connects and loads the script.
    link.prove(limit).await?;
    let started = clock.instant();
    link.prove(limit).await?;
    let round_trip = clock.instant().saturating_duration_since(started);
    let mut connection = link.manager();
    copies::try_out(&mut connection, &options.namespace).await?;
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
