//! How much fits into one report to the cluster.

use hub_core::control::DriverStep;
use hub_core::transaction::MAX_BRANCHES;

/// Maximum steps, and maximum transactions, in one write.
pub(super) const MAX_BATCH_SIZE: usize = 500;
/// Maximum branches in one report: with the longest ids and reasons, they still fit into an entry of the log.
const MAX_BATCH_BRANCHES: usize = 10_000;

/// How many of these steps go into one report. The two steps of a refusal stay together: if the acknowledgement came in a later
/// entry than the decision, the cluster would take it for a sign that the participants work.
pub(super) fn count_fitting(steps: &[DriverStep]) -> usize {
    let branches = |step: &DriverStep| match step {
        DriverStep::Voted { votes, .. } => votes.len(),
        DriverStep::Acknowledged { ends, .. } => ends.len(),
        DriverStep::Expired(_) | DriverStep::Settled(_) | DriverStep::Forget(_) => 0,
    };
    let sums = steps.iter().scan(0, |sum, step| {
        *sum += branches(step);
        Some(*sum)
    });
    let count = sums.take(MAX_BATCH_SIZE).take_while(|sum| *sum <= MAX_BATCH_BRANCHES).count();
    let splits = match steps.get(count.saturating_sub(1)..=count) {
        Some([DriverStep::Voted { id, .. }, DriverStep::Acknowledged { id: ended, .. }]) => id == ended,
        _ => false,
    };
    count - usize::from(splits)
}

/// A refusal fits into a report.
const _: () = assert!(2 <= MAX_BATCH_SIZE && 2 * MAX_BRANCHES <= MAX_BATCH_BRANCHES);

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
        let long = DriverStep::Voted { id, votes: vec![(branch, vote); MAX_BRANCHES] };
        let steps = vec![long; MAX_BATCH_SIZE];
        let count = count_fitting(&steps);
        assert_eq!(count, MAX_BATCH_BRANCHES / MAX_BRANCHES);
        let command = TransactionCommand::Drive { term: 1, steps: steps[..count].to_vec() };
        let proposal = Submitted { request: RequestId(Uuid::nil()), command: Command::Transaction(command) };
        assert!(encode_batch(Timestamp::EPOCH, &[proposal]).len() < 5 << 20);
        let short = vec![DriverStep::Expired(id); MAX_BATCH_SIZE + 1];
        assert_eq!(count_fitting(&short), MAX_BATCH_SIZE);
    }

    #[test]
    fn a_refusal_is_never_split_between_two_reports() {
        let id = TransactionId(Uuid::nil());
        let refusal =
            [DriverStep::Voted { id, votes: Vec::new() }, DriverStep::Acknowledged { id, ends: Vec::new() }];
        for (before, fitting) in [
            (MAX_BATCH_SIZE - 2, MAX_BATCH_SIZE),
            (MAX_BATCH_SIZE - 1, MAX_BATCH_SIZE - 1),
            (MAX_BATCH_SIZE, MAX_BATCH_SIZE),
        ] {
            let steps = [vec![DriverStep::Expired(id); before], refusal.to_vec()].concat();
            assert_eq!(count_fitting(&steps), fitting, "after {before}");
        }
    }
}
