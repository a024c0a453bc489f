//! PostgreSQL, and how far this machine's clock is from the server's.

use std::time::Duration;

use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use hub_node_workers::clock::{SystemTimeSource, TimeSource as _};
use hub_storage::postgres::{Report, probe};

use super::Finding;
use crate::config::Config;
use crate::database::{code_of, url_of};

const PART: &str = "postgres";
/// How long the server may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Clocks may differ this much.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);

/// The findings, and the services that messages were sent to.
pub(super) async fn diagnose(config: &Config) -> (Vec<Finding>, Vec<ServiceName>) {
    let Some(url) = &config.postgres.url else { return (Vec::new(), Vec::new()) };
    let before = SystemTimeSource.wall();
    match probe(url_of(url), SystemTimeSource.instant() + TIMEOUT).await {
        Err(error) => (vec![Finding::failing(PART, code_of(&error), error)], Vec::new()),
        Ok(report) => {
            let clock = check_clock(report.clock, before, SystemTimeSource.wall());
            let mut found =
                vec![check_server(&report), check_privileges(&report), check_migrations(&report), clock];
            found.extend(check_failover(&report));
            (found, report.targets)
        }
    }
}

fn check_server(report: &Report) -> Finding {
    let way = if report.pooled { " through a pooler" } else { "" };
    let found = format!("PostgreSQL {} answers{way}", report.server);
    if report.read_only {
        let found = format!("{found}, but takes no writes: it is a standby, or was made read-only");
        let cure =
            Some("promote the server or allow writes, or point DATABASE_URL at the primary".to_owned());
        return Finding { cure, ..Finding::failing(PART, code::DATABASE_SILENT, found) };
    }
    if let Some(trouble) = &report.write_problem {
        let found = format!("{found}, but takes no messages: {trouble}");
        let cure = Some("remove this cause: the nodes then continue by themselves".to_owned());
        return Finding { cure, ..Finding::failing(PART, code::DATABASE_SILENT, found) };
    }
    if report.outdated {
        return Finding::degraded(PART, found, "upgrade the server: 15 or newer is recommended");
    }
    Finding::ok(PART, found)
}

fn check_privileges(report: &Report) -> Finding {
    if report.pending_migrations > 0 && !report.can_create_tables {
        return Finding::failing(PART, code::DATABASE_RIGHTS, "the user may not create tables in its schema");
    }
    if !report.can_create_partitions {
        let found = "the user may not create upcoming partitions: after a week no message can be written";
        return Finding::failing(PART, code::DATABASE_RIGHTS, found);
    }
    Finding::ok(PART, "the user has the rights that the hub needs")
}

fn check_migrations(report: &Report) -> Finding {
    match report.pending_migrations {
        0 => Finding::ok(PART, "the tables are up to date"),
        missing => Finding::degraded(
            PART,
            format!("{missing} migrations are missing"),
            "a node applies them at its start; or run `message-hub migrate`",
        ),
    }
}

/// The messages that are lost when a standby takes over.
fn check_failover(report: &Report) -> Option<Finding> {
    match (report.synchronous, report.standbys) {
        _ if report.read_only => None,
        _ if !report.fsync => Some(Finding::degraded(
            PART,
            "the server does not sync its commits: a power cut may lose messages that were acknowledged",
            "set fsync = on on the server",
        )),
        // Only a probe write that has committed shows that a standby confirms writes.
        (true, _) if report.write_problem.is_some() || report.pending_migrations > 0 => None,
        (true, _) => Some(Finding::ok(
            PART,
            "a message is acknowledged once a synchronous standby has it: a failover to that one loses none",
        )),
        (false, 0) => {
            Some(Finding::ok(PART, "no standby follows the server: the messages are on its disk alone"))
        }
        (false, _) => Some(Finding::degraded(
            PART,
            "the server does not wait for its standbys: a failover may lose messages that were acknowledged",
            "name the standbys in synchronous_standby_names on the server",
        )),
    }
}

/// The server looked at its clock between `before` and `after`.
fn check_clock(server: Timestamp, before: Timestamp, after: Timestamp) -> Finding {
    let off = server.since(after).max(before.since(server));
    let found = format!("this machine's is at most {} ms from PostgreSQL's", off.as_millis());
    if off > MAX_CLOCK_SKEW {
        Finding::failing("clock", code::CLOCK, found)
    } else {
        Finding::ok("clock", found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_are_compared_around_the_question() {
        let at = Timestamp::from_millis;
        assert!(!check_clock(at(10_000), at(9_000), at(11_000)).is_failing());
        assert!(!check_clock(at(14_000), at(9_000), at(10_000)).is_failing());
        assert!(check_clock(at(16_000), at(9_000), at(10_000)).is_failing(), "the server's is ahead");
        assert!(check_clock(at(3_000), at(9_000), at(10_000)).is_failing(), "the server's is behind");
    }
}
