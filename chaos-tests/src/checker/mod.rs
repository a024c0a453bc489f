//! Checks a recorded history against the promises of the manual (`docs/guarantees.md`).
//!
//! It is a pure function of the history, and shares no code with the hub. Each file checks one kind of
//! promise, and returns a sentence for each violation.

mod aborts;
mod availability;
mod coverage;
mod delivery;
mod identity;
mod index;
mod leases;
mod lost_leases;
mod order;
mod progress;
mod replicas;
mod replies;
mod resources;
mod saga_ends;
mod saga_keys;
mod sagas;
mod schedules;
#[cfg(test)]
mod script;
mod tenant_limit;
mod transactions;
mod waits;
mod withdrawal;

use std::fmt;

use self::index::Index;
use crate::history::{Record, SECOND, Time};

/// How many violations of each promise a verdict prints.
const SHOWN: usize = 5;

/// By how much the hub may measure a delay or a lease shorter than the test does: the time of each node is
/// its own.
const CLOCK_TOLERANCE: Time = SECOND / 4;

type Check = fn(&Index<'_>) -> Vec<String>;

const CHECKS: [(&str, Check); 20] = [
    ("nothing acknowledged is lost", delivery::check),
    ("each key has one id", identity::check),
    ("nothing withdrawn or held back arrives", withdrawal::check),
    ("keys keep their order", order::check),
    ("leases are exclusive", leases::check),
    ("only a lease that a consumer got uses a retry", lost_leases::check),
    ("a tenant stays within its limit", tenant_limit::check),
    ("a reply is the target's", replies::check),
    ("transactions are atomic", transactions::check),
    ("sagas complete or compensate", sagas::check),
    ("each saga has one end message, with its outcome", saga_ends::check),
    ("a wait ends only by its signal, which is kept and handed on", waits::check),
    ("an aborted or compensated saga never sends its pivot", aborts::check),
    ("a key has one saga that is not compensated", saga_keys::check),
    ("each run of a schedule has one id", schedules::check),
    ("work goes on after the faults", progress::check),
    ("work goes on during a fault that spares a majority", availability::check),
    ("replicas are equal", replicas::check),
    ("no memory, disk space or open files leak", resources::check),
    ("all work and all faults took place", coverage::check),
];

/// The promises that a history breaks, each with its violations.
#[derive(Debug)]
pub struct Verdict(Vec<(&'static str, Vec<String>)>);

/// Checks every promise.
pub fn check(history: &[Record]) -> Verdict {
    let index = Index::new(history);
    let results = CHECKS.iter().map(|(promise, check)| (*promise, check(&index)));
    Verdict(results.filter(|(_, violations)| !violations.is_empty()).collect())
}

impl Verdict {
    /// Whether all promises are kept.
    pub fn is_clean(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (promise, violations) in &self.0 {
            writeln!(out, "{} violations of \"{promise}\":", violations.len())?;
            for violation in violations.iter().take(SHOWN) {
                writeln!(out, "  {violation}")?;
            }
        }
        Ok(())
    }
}
