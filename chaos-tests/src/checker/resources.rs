//! In a long run, memory, open files and disk level off: the hungriest node uses little more in the last
//! quarter of the run than in the quarter before. Medians are compared, because a snapshot or a backup takes
//! more for a moment.

use std::ops::Range;

use super::index::Index;
use crate::history::{Event, Time, Usage};

/// Steady growth from nothing would show as 40 %.
const ALLOWED_GROWTH_PERCENT: u64 = 10;

type Measure = fn(&Usage) -> u64;

/// Each with the growth that is allowed on top of the percentage.
const RESOURCES: [(&str, Measure, u64); 3] = [
    ("memory", |usage| usage.memory, 16 << 20),
    ("open files", |usage| usage.files, 16),
    ("disk", |usage| usage.disk, 16 << 20),
];

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let is_long = index.events().any(|(_, event)| matches!(event, Event::Began { long: true, .. }));
    let Some(end) = index.healed().filter(|_| is_long) else { return Vec::new() };

    let violation = |(name, measure, slack): (&str, Measure, u64)| {
        let before = median(index, end / 2..end / 4 * 3, measure);
        let after = median(index, end / 4 * 3..end, measure);
        let Some((before, after)) = before.zip(after) else { return Some(format!("{name} was not sampled")) };

        let limit = before + before * ALLOWED_GROWTH_PERCENT / 100 + slack;
        (after > limit).then(|| format!("{name} grew from {before} to {after}"))
    };
    RESOURCES.into_iter().filter_map(violation).collect()
}

fn median(index: &Index<'_>, period: Range<Time>, measure: Measure) -> Option<u64> {
    let largest = |(at, event): (Time, &Event)| match event {
        Event::Sampled(nodes) if period.contains(&at) => nodes.iter().flatten().map(measure).max(),
        _ => None,
    };
    let mut values: Vec<_> = index.events().filter_map(largest).collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;

    /// An hour in which one node is down, and another has so many files open in each minute.
    fn hour(files: fn(u64) -> u64) -> Script {
        let began =
            Script::default().then(Event::Began { seed: 1, nodes: 2, faults: Vec::new(), long: true });
        let sample =
            |minute| Event::Sampled(vec![None, Some(Usage { files: files(minute), ..Usage::default() })]);
        (0..60).fold(began, |script, minute| script.wait(60).then(sample(minute))).then(Event::Healed)
    }

    #[test]
    fn steady_growth_is_a_leak() {
        hour(|minute| 50 + 3 * minute).fails(check, "open files grew");
    }

    #[test]
    fn a_warm_up_and_a_spike_are_allowed() {
        hour(|minute| if minute == 55 { 5_000 } else { 10 * minute.min(25) }).passes(check);
    }
}
