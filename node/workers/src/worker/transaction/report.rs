//! How much fits into one report to the cluster.

use hub_core::control::Step;
use hub_core::transaction::MAX_BRANCHES;

/// Maximum steps, and maximum transactions, in one write.
pub(super) const AT_ONCE: usize = 500;
/// Maximum branches in one report: with the longest ids and reasons, they still fit into an entry of the log.
const BRANCHES: usize = 10_000;

/// How many of these steps go into one report. The two steps of a refusal stay together: if the acknowledgement came in a later
/// entry than the decision, the cluster would take it for a sign that the participants work.
pub(super) fn count_fitting(steps: &[Step]) -> usize {
    let branches = |step: &Step| match step {
        Step::Voted { votes, .. } => votes.len(),
        Step::Acknowledged { ends, .. } => ends.len(),
        Step::Expired(_) | Step::Settled(_) | Step::Forget(_) => 0,
    };
    let sums = steps.iter().scan(0, |sum, step| {
        *sum += branches(step);
        Some(*sum)
    });
    let count = sums.take(AT_ONCE).take_while(|sum| *sum <= BRANCHES).count();
    let splits = match steps.get(count.saturating_sub(1)..=count) {
        Some([Step::Voted { id, .. }, Step::Acknowledged { id: ended, .. }]) => id == ended,
        _ => false,
    };
    count - usize::from(splits)
}

/// A refusal fits into a report.
const _: () = assert!(2 <= AT_ONCE && 2 * MAX_BRANCHES <= BRANCHES);

#[cfg(test)]
mod tests {
    use hub_core::codec::encode_batch;
    use hub_core::control::{Command, TransactionCommand};
    use hub_core::id::{BranchId, RequestId};
    use hub_core::port::Submitted;
    use hub_core::time::Timestamp;
    use hub_core::transaction::{MAX_TEXT_BYTES, TransactionId, Vote};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_longest_report_fits_into_an_entry() {
        let id = TransactionId(Uuid::nil());
        let branch = "b".repeat(100).parse::<BranchId>().unwrap();
        let vote = Vote::No { reason: "n".repeat(MAX_TEXT_BYTES).into() };
        let long = Step::Voted { id, votes: vec![(branch, vote); MAX_BRANCHES] };
        let steps = vec![long; AT_ONCE];
        let count = count_fitting(&steps);
        assert_eq!(count, BRANCHES / MAX_BRANCHES);
        let command = TransactionCommand::Drive { term: 1, steps: steps[..count].to_vec() };
        let proposal = Submitted { request: RequestId(Uuid::nil()), command: Command::Transaction(command) };
        assert!(encode_batch(Timestamp::EPOCH, &[proposal]).len() < 5 << 20);
        let short = vec![Step::Expired(id); AT_ONCE + 1];
        assert_eq!(count_fitting(&short), AT_ONCE);
    }

    #[test]
    fn a_refusal_is_never_split_between_two_reports() {
        let id = TransactionId(Uuid::nil());
        let refusal = [Step::Voted { id, votes: Vec::new() }, Step::Acknowledged { id, ends: Vec::new() }];
        for (before, fitting) in [(AT_ONCE - 2, AT_ONCE), (AT_ONCE - 1, AT_ONCE - 1), (AT_ONCE, AT_ONCE)] {
            let steps = [vec![Step::Expired(id); before], refusal.to_vec()].concat();
            assert_eq!(count_fitting(&steps), fitting, "after {before}");
        }
    }
}
