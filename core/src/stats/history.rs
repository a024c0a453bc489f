//! The counts of one node in bounded memory: by minute for an hour, and by half hour for a day.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use super::{Concurrency, Counts, Query, Range, Report};
use crate::access::Denial;
use crate::id::ServiceName;
use crate::message::Flow;
use crate::time::Timestamp;

/// Most flows and most backlogs in one step. Busy flows come early in a step, so it is the rare ones that are
/// left out.
const MAX_PER_STEP: usize = 1_500;
/// Most different denials of one service in one step. It chooses their types, and must not hide those of
/// others.
const MAX_DENIALS_PER_SERVICE: usize = 50;

/// Most flows in a report, and most denials.
const MAX_REPORTED: usize = 5_000;

#[derive(Clone, Debug, Default)]
struct Bucket {
    step: u64,
    total: Counts,
    flows: HashMap<Flow, Counts>,
    denials: HashMap<Denial, u64>,
    total_backlog: Option<u64>,
    backlogs: HashMap<ServiceName, u64>,
    concurrency: HashMap<ServiceName, Concurrency>,
    is_truncated: bool,
}

/// The buckets of a range that have counts, the oldest first.
#[derive(Clone, Debug, Default)]
struct Ring(VecDeque<Arc<Bucket>>);

impl Ring {
    fn current(&mut self, range: Range, now: Timestamp) -> Option<&mut Bucket> {
        let step = range.step_at(now);
        if self.0.back().is_none_or(|last| last.step < step) {
            self.0.retain(|bucket| bucket.step + range.steps() as u64 > step);
            self.0.push_back(Arc::new(Bucket { step, ..Bucket::default() }));
        }
        self.0.back_mut().map(Arc::make_mut)
    }
}

/// Cheap to clone, so that a report needs no lock.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    hour: Ring,
    day: Ring,
}

impl History {
    fn current(&mut self, now: Timestamp) -> impl Iterator<Item = &mut Bucket> {
        [self.hour.current(Range::Hour, now), self.day.current(Range::Day, now)].into_iter().flatten()
    }

    pub(super) fn count(&mut self, flow: &Flow, counts: &Counts, now: Timestamp) {
        for bucket in self.current(now) {
            bucket.total += counts;
            if let Some(own) = bucket.flows.get_mut(flow) {
                *own += counts;
            } else if bucket.flows.len() < MAX_PER_STEP {
                bucket.flows.insert(flow.clone(), *counts);
            } else {
                bucket.is_truncated = true;
            }
        }
    }

    pub(super) fn count_denial(&mut self, denial: &Denial, now: Timestamp) {
        for Bucket { denials, is_truncated, .. } in self.current(now) {
            if let Some(count) = denials.get_mut(denial) {
                *count += 1;
                continue;
            }

            let own = denials.keys().filter(|other| other.service == denial.service);
            if denials.len() < MAX_PER_STEP && own.count() < MAX_DENIALS_PER_SERVICE {
                denials.insert(denial.clone(), 1);
            } else {
                *is_truncated = true;
            }
        }
    }

    /// Takes the depths of all backlogs that are not empty.
    pub(super) fn sample_backlogs(&mut self, mut depths: Vec<(&ServiceName, u64)>, now: Timestamp) {
        depths.sort_unstable_by_key(|(_, depth)| Reverse(*depth));
        for bucket in self.current(now) {
            bucket.total_backlog =
                bucket.total_backlog.max(Some(depths.iter().map(|(_, depth)| depth).sum()));
            for &(target, depth) in &depths {
                if let Some(own) = bucket.backlogs.get_mut(target) {
                    *own = depth.max(*own);
                } else if bucket.backlogs.len() < MAX_PER_STEP {
                    bucket.backlogs.insert(target.clone(), depth);
                } else {
                    bucket.is_truncated = true;
                }
            }
        }
    }

    pub(super) fn sample_concurrency(&mut self, samples: &[(ServiceName, Concurrency)], now: Timestamp) {
        for bucket in self.current(now) {
            for (target, sample) in samples {
                if let Some(peak) = bucket.concurrency.get_mut(target) {
                    peak.in_flight = peak.in_flight.max(sample.in_flight);
                    peak.limit = peak.limit.max(sample.limit);
                } else if bucket.concurrency.len() < MAX_PER_STEP {
                    bucket.concurrency.insert(target.clone(), *sample);
                } else {
                    bucket.is_truncated = true;
                }
            }
        }
    }

    pub(super) fn report(&self, query: &Query, now: Timestamp) -> Report {
        let mut report = Report::empty(query.range);
        let ring = if query.range == Range::Day { &self.day } else { &self.hour };
        // If there are too many flows, those of the newest steps are kept.
        for bucket in ring.0.iter().rev() {
            if let Some(index) =
                bucket.step.checked_sub(query.first_step).and_then(|index| usize::try_from(index).ok())
            {
                bucket.add_to(&mut report, index, query);
            }
        }
        let recent = self.hour.0.iter().filter(|bucket| bucket.step + 1 >= Range::Hour.step_at(now));
        for (flow, counts) in recent.flat_map(|bucket| &bucket.flows) {
            if let Some(own) = report.flows.get_mut(flow) {
                own.recent += counts;
            }
        }
        report
    }
}

impl Bucket {
    fn add_to(&self, report: &mut Report, index: usize, query: &Query) {
        let Some(step) = report.steps.get_mut(index) else { return };
        report.is_truncated |= self.is_truncated;
        match &query.target {
            Some(target) => {
                step.backlog = self.total_backlog.map(|_| self.backlogs.get(target).copied().unwrap_or(0));
                step.concurrency = self.concurrency.get(target).copied();
            }
            None => (step.counts, step.backlog) = (self.total, self.total_backlog),
        }

        for (denial, count) in &self.denials {
            if report.denials.len() < MAX_REPORTED || report.denials.contains_key(denial) {
                *report.denials.entry(denial.clone()).or_default() += count;
            } else {
                report.is_truncated = true;
            }
        }

        for (flow, counts) in &self.flows {
            if query.target.as_ref() == Some(&flow.target) {
                step.counts += counts;
            }
            if report.flows.len() >= MAX_REPORTED && !report.flows.contains_key(flow) {
                report.is_truncated = true;
                continue;
            }
            let own = report.flows.entry(flow.clone()).or_default();
            own.total += counts;
            if let Some(point) = own.sparkline.get_mut(index / query.range.steps_per_point()) {
                *point += counts.accepted;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(target: &str) -> Flow {
        Flow { sender: "shop".parse().unwrap(), target: target.parse().unwrap() }
    }

    fn minute(number: i64) -> Timestamp {
        Timestamp::from_millis(Timestamp::EARLIEST_NOW.as_millis() + number * 60_000)
    }

    #[test]
    fn each_range_reports_its_own_steps_and_older_ones_are_dropped() {
        let mut history = History::default();
        for number in 0..3_000 {
            history.count(&flow("stock"), &Counts::one_message(), minute(number));
        }
        assert_eq!((history.hour.0.len(), history.day.0.len()), (60, 48));
        for (range, expected) in Range::ALL.into_iter().zip([15, 60, 1_440]) {
            let report = history.report(&Query::new(range, None, minute(2_999)), minute(2_999));
            let counts = report.flows[&flow("stock")];
            assert_eq!(
                (counts.total.accepted, counts.sparkline.iter().sum::<u64>(), counts.recent.accepted),
                (expected, expected, 2)
            );
            assert!(report.steps.iter().all(|step| step.counts.accepted == range.step().as_secs() / 60));
        }
        assert_eq!(
            history.report(&Query::new(Range::Hour, None, minute(3_059)), minute(3_059)),
            Report::empty(Range::Hour)
        );
    }

    #[test]
    fn flows_beyond_the_limit_count_only_in_the_totals() {
        let mut history = History::default();
        for number in 0..10_000 {
            history.count(&flow(&format!("s{number}")), &Counts::one_message(), minute(number / 2_000));
        }
        let report = history.report(&Query::new(Range::Hour, None, minute(4)), minute(4));
        assert!(history.hour.0.iter().all(|bucket| bucket.flows.len() == MAX_PER_STEP));
        assert_eq!((report.flows.len(), report.is_truncated), (MAX_REPORTED, true));
        assert_eq!(report.steps.iter().map(|step| step.counts.accepted).sum::<u64>(), 10_000);
    }

    #[test]
    fn the_counts_of_nodes_add_up_but_their_backlog_samples_do_not() {
        let (stock, other) = (flow("stock"), flow("other"));
        let mut history = History::default();
        history.count(&stock, &Counts::one_message(), minute(0));
        history.count(&other, &Counts::one_message(), minute(0));
        history.sample_backlogs(vec![(&stock.target, 7), (&other.target, 1)], minute(0));
        let mut report =
            history.report(&Query::new(Range::Hour, Some(stock.target.clone()), minute(0)), minute(0));
        report.merge(serde_json::from_str(&serde_json::to_string(&report).unwrap()).unwrap());
        let last = report.steps.last().unwrap();
        assert_eq!(
            (last.counts.accepted, last.backlog, report.flows[&stock].total.accepted),
            (2, Some(7), 2)
        );
    }
}
