//! A long run leaks no memory, disk space or open files. Each is measured at the node that uses the most.
//!
//! Memory and disk level off: the last quarter of the run takes little more than the quarter before. Medians
//! are compared, because a snapshot or a backup takes more for a moment.
//!
//! Open files do not level off under load: each fault leaves a different number of idle connections in the
//! pools. So the run ends with an idle period, and its last sample is compared with its first.

use std::ops::Range;

use super::index::Index;
use crate::history::{Event, Time, Usage};

/// From one quarter to the next, steady growth from nothing would show as 40 %.
const ALLOWED_GROWTH_PERCENT: u64 = 10;
/// The growth that is allowed on top of the percentage.
const SLACK_BYTES: u64 = 16 << 20;
const SLACK_FILES: u64 = 16;

type Measure = fn(&Usage) -> u64;

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let is_long = index.events().any(|(_, event)| matches!(event, Event::Began { long: true, .. }));
    let Some(end) = index.healed().filter(|_| is_long) else { return Vec::new() };

    let quarters = |measure: Measure| {
        median(index, end / 2..end / 4 * 3, measure).zip(median(index, end / 4 * 3..end, measure))
    };
    let files = |period| samples(index, period, |usage| usage.files);
    let first_and_last = files(0..end).first().copied().zip(files(end..Time::MAX).last().copied());

    let violations = [
        excess_growth("memory", quarters(|usage| usage.memory), SLACK_BYTES),
        excess_growth("disk", quarters(|usage| usage.disk), SLACK_BYTES),
        excess_growth("open files", first_and_last, SLACK_FILES),
    ];
    violations.into_iter().flatten().collect()
}

fn excess_growth(name: &str, values: Option<(u64, u64)>, slack: u64) -> Option<String> {
    let Some((before, after)) = values else { return Some(format!("{name} was not sampled")) };

    let limit = before + before * ALLOWED_GROWTH_PERCENT / 100 + slack;
    (after > limit).then(|| format!("{name} grew from {before} to {after}"))
}

fn median(index: &Index<'_>, period: Range<Time>, measure: Measure) -> Option<u64> {
    let mut values = samples(index, period, measure);
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

/// The largest value of each sample in this period, oldest first.
fn samples(index: &Index<'_>, period: Range<Time>, measure: Measure) -> Vec<u64> {
    let largest = |(at, event): (Time, &Event)| match event {
        Event::Sampled(nodes) if period.contains(&at) => nodes.iter().flatten().map(measure).max(),
        _ => None,
    };
    index.events().filter_map(largest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;

    /// An hour of faults and two idle minutes. One node is down, and another uses so much in each minute.
    fn hour(usage: impl Fn(u64) -> Usage) -> Script {
        let sample =
            |script: Script, minute| script.wait(60).then(Event::Sampled(vec![None, Some(usage(minute))]));

        let began =
            Script::default().then(Event::Began { seed: 1, nodes: 2, faults: Vec::new(), long: true });
        let healed = (0..60).fold(began, sample).then(Event::Healed);
        (60..62).fold(healed, sample)
    }

    fn files(files: u64) -> Usage {
        Usage { files, ..Usage::default() }
    }

    fn memory(mebibytes: u64) -> Usage {
        Usage { memory: mebibytes << 20, ..Usage::default() }
    }

    #[test]
    fn steady_growth_of_memory_is_a_leak() {
        hour(|minute| memory(50 + 3 * minute)).fails(check, "memory grew");
    }

    #[test]
    fn steady_growth_of_the_data_folder_is_a_leak() {
        hour(|minute| Usage { disk: (50 + 3 * minute) << 20, ..Usage::default() }).fails(check, "disk grew");
    }

    #[test]
    fn a_warm_up_and_a_spike_of_memory_are_allowed() {
        hour(|minute| memory(if minute == 55 { 5_000 } else { 10 * minute.min(25) })).passes(check);
    }

    #[test]
    fn one_more_open_file_every_two_minutes_is_a_leak() {
        hour(|minute| files(50 + minute / 2)).fails(check, "open files grew from 50 to 80");
    }

    #[test]
    fn connections_that_close_in_the_idle_period_are_no_leak() {
        hour(|minute| files(if minute == 61 { 55 } else { 50 + 3 * minute })).passes(check);
    }
}
