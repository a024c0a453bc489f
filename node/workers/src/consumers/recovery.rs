//! Decides from acks and nacks when a service has recovered from a run of failures.
//!
//! Each node judges the outcomes that it sees. Several may report one recovery, and a service that flaps is
//! reported each time: the rescheduler merges the reports, and spaces out its rounds.

use std::collections::HashMap;
use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::time::Timestamp;

/// Outcomes are judged by their majority in each interval. One by one, a busy service would show any short
/// sequence by chance.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// A run is this many messages that fail, or one message that fails this often.
const MIN_FAILURES: u32 = 3;
/// The acks beyond the nacks that end a run. One could be a good message among bad ones.
const MIN_SUCCESSES: u32 = 2;
/// After this long without an outcome, the node may have missed a run, because the consumers call another.
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// Failures are remembered for longer, because the next outcome may be a long backoff away.
const FORGET_FAILURES_AFTER: Duration = Duration::from_secs(86_400);

/// How an attempt has ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    /// An ack of a message that has used this many retries.
    Ack { retry_count: u32, created_at: Timestamp },
    /// A nack of a first attempt, after which the message waits for its backoff.
    FirstNack,
    /// Any other nack. It cannot begin a run: otherwise, the poison messages that one recovery brings forward
    /// would cause the next, without end.
    OtherNack,
}

/// The outcomes of the current interval.
#[derive(Debug, Default)]
struct Counts {
    acks: u32,
    nacks: u32,
    first_nacks: u32,
}

/// What this node knows of one service.
#[derive(Debug, Default)]
struct Tracker {
    interval: Counts,
    /// The messages that have failed since the service last worked.
    failures: u32,
    /// The acks beyond the nacks since the last interval that was not mostly acks.
    successes: u32,
    /// Since when the service has worked without a break, if it works.
    working_since: Option<Timestamp>,
    recovered_at: Option<Timestamp>,
    last_outcome_at: Option<Timestamp>,
}

impl Tracker {
    fn record(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Ack { retry_count, created_at } => {
                self.interval.acks += 1;
                // The message itself shows the run, whichever nodes got its nacks.
                if retry_count >= MIN_FAILURES && self.may_have_missed_run(created_at) {
                    self.failures = self.failures.max(MIN_FAILURES);
                }
            }
            Outcome::FirstNack => {
                self.interval.nacks += 1;
                self.interval.first_nacks += 1;
            }
            Outcome::OtherNack => self.interval.nacks += 1,
        }
    }

    /// Whether a message of this age may have failed in an outage that this node has not reported. If the
    /// service has worked all the while, the message has failed by itself.
    fn may_have_missed_run(&self, created_at: Timestamp) -> bool {
        self.working_since.is_none_or(|since| created_at < since)
            && self.recovered_at.is_none_or(|at| created_at > at)
    }

    /// Returns whether the service has recovered in this interval.
    fn end_interval(&mut self, now: Timestamp) -> bool {
        let Counts { acks, nacks, first_nacks } = std::mem::take(&mut self.interval);
        if acks == 0 && nacks == 0 {
            return false;
        }
        self.last_outcome_at = Some(now);

        if nacks >= acks {
            self.failures = self.failures.saturating_add(first_nacks);
            self.successes = 0;
            self.working_since = None;
            return false;
        }

        self.successes = self.successes.saturating_add(acks - nacks);
        if self.successes < MIN_SUCCESSES {
            return false;
        }

        self.working_since.get_or_insert(now);
        let has_recovered = std::mem::take(&mut self.failures) >= MIN_FAILURES;
        if has_recovered {
            self.recovered_at = Some(now);
        }
        has_recovered
    }

    fn is_stale(&self, now: Timestamp) -> bool {
        let limit = if self.failures > 0 { FORGET_FAILURES_AFTER } else { FORGET_AFTER };
        self.last_outcome_at.is_none_or(|at| now.since(at) >= limit)
    }
}

/// Finds the services that have recovered.
#[derive(Debug, Default)]
pub(super) struct RecoveryDetector(HashMap<ServiceName, Tracker>);

impl RecoveryDetector {
    pub(super) fn record(&mut self, service: &ServiceName, outcome: Outcome) {
        match self.0.get_mut(service) {
            Some(tracker) => tracker.record(outcome),
            None => self.0.entry(service.clone()).or_default().record(outcome),
        }
    }

    /// Returns the services that have recovered since the last call. Call it once in each [`INTERVAL`].
    pub(super) fn end_interval(&mut self, now: Timestamp) -> Vec<ServiceName> {
        let mut recovered = Vec::new();
        self.0.retain(|service, tracker| {
            if tracker.end_interval(now) {
                recovered.push(service.clone());
            }
            !tracker.is_stale(now)
        });
        recovered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The intervals, from 0, in which one node finds a recovery. Spaces separate the intervals.
    ///
    /// - `a`: an ack of a new message.
    /// - `A`: an ack, after three retries, of a message from the first interval.
    /// - `n`: a nack of a new message.
    /// - `N`: a nack of a retry.
    /// - `.`: nothing.
    fn recoveries(intervals: &str) -> Vec<usize> {
        let service: ServiceName = "printer".parse().unwrap();
        let mut detector = RecoveryDetector::default();
        let first_end = Timestamp::from_millis(1_000_000);
        let mut now = first_end;
        let mut found = Vec::new();

        for (index, interval) in intervals.split_whitespace().enumerate() {
            for letter in interval.chars().filter(|letter| *letter != '.') {
                let outcome = match letter {
                    'a' => Outcome::Ack { retry_count: 0, created_at: now },
                    'A' => Outcome::Ack { retry_count: 3, created_at: first_end },
                    'n' => Outcome::FirstNack,
                    'N' => Outcome::OtherNack,
                    other => panic!("{other} is no outcome"),
                };
                detector.record(&service, outcome);
            }
            if !detector.end_interval(now).is_empty() {
                found.push(index);
            }
            now = now.plus(INTERVAL);
        }
        found
    }

    fn idle(intervals: usize) -> String {
        ". ".repeat(intervals)
    }

    #[test]
    fn the_second_ack_after_three_failed_messages_is_a_recovery() {
        assert_eq!(recoveries("aa n n n NN a . a a aa"), [7]);
    }

    #[test]
    fn a_run_is_remembered_through_a_long_backoff() {
        assert_eq!(recoveries(&format!("nnn {} aa", idle(3_600))), [3_601]);
    }

    #[test]
    fn one_good_message_among_bad_ones_is_no_recovery() {
        assert_eq!(recoveries(&format!("nnnnn a {} N A N a n", idle(100))), [0; 0]);
    }

    #[test]
    fn a_few_good_messages_in_a_row_are_no_recovery_while_most_fail() {
        assert_eq!(recoveries("nnnnnn nnnnaaannn NNNNAAANNN"), [0; 0]);
    }

    #[test]
    fn poison_messages_among_good_ones_are_no_run() {
        assert_eq!(recoveries("aaannnaaa aaNNNaa aa"), [0; 0], "in a busy service");
        assert_eq!(recoveries("n N N n NN a a n NNN a a"), [0; 0], "in a quiet one");
    }

    #[test]
    fn poison_messages_do_not_hide_a_recovery() {
        assert_eq!(recoveries("nnnnnn aanaaNaan"), [1]);
    }

    #[test]
    fn retries_that_were_brought_forward_cause_no_further_recovery() {
        assert_eq!(recoveries("nnnnnnnn aa AAAA NNNN aa NNNN AA"), [1]);
    }

    #[test]
    fn a_node_that_got_none_of_the_nacks_learns_of_the_run_from_a_message() {
        assert_eq!(recoveries(". . A A AAA"), [3]);
        assert_eq!(recoveries(". . aa aa aA"), [4], "after new messages");
        assert_eq!(recoveries(&format!("aa {} AA", idle(60))), [61], "after the consumer was elsewhere");
    }

    #[test]
    fn a_node_that_got_too_few_of_the_nacks_learns_of_the_run_from_a_message() {
        assert_eq!(recoveries("aa n N N A A"), [5]);
    }

    #[test]
    fn messages_that_need_retries_while_the_service_works_are_no_recovery() {
        assert_eq!(recoveries("aa aaN aaN aaN aA AA"), [0; 0]);
    }

    #[test]
    fn a_service_that_flaps_recovers_once_for_each_run_of_new_failures() {
        assert_eq!(recoveries("nnn aa aa nnn aa NNN aa"), [1, 4]);
    }

    #[test]
    fn services_are_judged_apart() {
        let [failing, working] = ["failing", "working"].map(|name| name.parse::<ServiceName>().unwrap());
        let now = Timestamp::from_millis(0);
        let mut detector = RecoveryDetector::default();
        (0..3).for_each(|_| detector.record(&failing, Outcome::FirstNack));
        detector.end_interval(now);

        (0..3).for_each(|_| detector.record(&working, Outcome::Ack { retry_count: 0, created_at: now }));

        assert!(detector.end_interval(now).is_empty());
    }
}
