//! Each run of a schedule has exactly one message, which is not early. Only a run that is over a minute late
//! may be left out.

use std::collections::BTreeMap;

use super::index::Index;
use crate::history::Event;

/// After this many seconds, `catch_up` decides about a run.
const CATCH_UP_AFTER: i64 = 60;

/// Times are cut to whole seconds, so a run that is on time can seem this early.
const ROUNDING: i64 = 1;

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    // By the second in which it was due: the id of each run, and the second in which it first arrived.
    let mut runs = BTreeMap::new();
    let mut violations = Vec::new();

    for (_, event) in index.events() {
        let Event::Ran { second, id, late } = event else { continue };
        let (first_id, _) = *runs.entry(*second).or_insert((id, second + late));
        if first_id != id {
            violations.push(format!("the run of {second} has the ids {first_id} and {id}"));
        }
        if *late < -ROUNDING {
            violations.push(format!("the run of {second} came {} s early", -late));
        }
    }

    for (_, event) in index.events() {
        let Event::Scheduled { first, last } = event else { continue };
        for second in *first..=*last {
            // The hub has left a run out no later than it sent the next one.
            let is_accounted_for = runs
                .range(second..)
                .next()
                .is_some_and(|(next, (_, arrived))| *next == second || arrived - second >= CATCH_UP_AFTER);
            if !is_accounted_for {
                violations.push(format!("the run of {second} is missing"));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;

    /// A schedule from second 1 to 3, with these runs.
    fn ran(runs: &[(i64, &str, i64)]) -> Script {
        let run = |&(second, id, late): &(i64, &str, i64)| Event::Ran { second, id: id.into(), late };
        runs.iter()
            .map(run)
            .fold(Script::default(), Script::then)
            .then(Event::Scheduled { first: 1, last: 3 })
    }

    #[test]
    fn a_run_must_not_be_doubled_missing_or_early() {
        ran(&[(1, "a", 0), (2, "b", 0), (2, "x", 0), (3, "c", 0)]).fails(check, "the ids b and x");
        ran(&[(1, "a", 0), (3, "c", 30)]).fails(check, "of 2 is missing");
        ran(&[(1, "a", 0), (2, "b", 0)]).fails(check, "of 3 is missing");
        ran(&[(1, "a", 0), (2, "b", 0), (3, "c", -2)]).fails(check, "2 s early");
    }

    #[test]
    fn a_run_may_arrive_twice_or_be_left_out_after_a_long_outage() {
        ran(&[(1, "a", 0), (1, "a", 12), (3, "c", 70)]).passes(check);
    }
}
