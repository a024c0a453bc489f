//! No node finds that its replica differs from the others, and each has compared it since the last fault.

use std::collections::{BTreeMap, BTreeSet};

use super::index::Index;
use crate::history::{Event, Time};

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let healed = index.healed().unwrap_or(Time::MAX);
    let mut expected = 0;
    // For each node and group, the least and the greatest count of comparisons after the last fault.
    let mut counts = BTreeMap::new();
    let mut violations = Vec::new();

    for (at, event) in index.events() {
        if let Event::Began { nodes, .. } = event {
            expected = *nodes;
        }
        let Event::Compared { node, group, checks, differ } = event else { continue };
        if *differ {
            violations.push(format!("node {node} found that the replicas of {group} differ"));
        }
        if at > healed {
            counts.entry((*node, group)).or_insert((checks, checks)).1 = checks;
        }
    }

    let reporting: BTreeSet<_> = counts.keys().map(|(node, _)| *node).collect();
    let silent = (1..=expected).filter(|node| !reporting.contains(node));
    violations.extend(silent.map(|node| format!("node {node} reports no comparisons")));

    let idle = counts.iter().filter(|(_, (least, greatest))| least == greatest);
    violations.extend(
        idle.map(|((node, group), _)| format!("node {node} has not compared {group} since the faults")),
    );
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;

    fn began() -> Script {
        Script::default().then(Event::Began { seed: 1, nodes: 1, faults: Vec::new(), long: false })
    }

    fn compared(checks: u64, differ: bool) -> Event {
        Event::Compared { node: 1, group: "messages".into(), checks, differ }
    }

    fn healed_and_compared(script: Script) -> Script {
        script.then(Event::Healed).then(compared(0, false)).then(compared(1, false))
    }

    #[test]
    fn a_mismatch_counts_even_if_it_is_gone_at_the_end() {
        healed_and_compared(began().then(compared(1, true))).fails(check, "differ");
    }

    #[test]
    fn replicas_that_nobody_compares_do_not_count_as_equal() {
        let healed = began().then(Event::Healed);
        healed.fails(check, "no comparisons");
        healed.then(compared(4, false)).then(compared(4, false)).fails(check, "has not compared");
    }

    #[test]
    fn the_count_may_begin_again_with_a_restart() {
        healed_and_compared(began().then(compared(9, false))).passes(check);
    }
}
