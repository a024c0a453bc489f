//! How a job stands, and the sentences that say so.

use hub_types::enums::{JobAction, JobStatus};
use hub_types::job::JobView;

use super::JobKind;

/// `None` for an action that only a newer node knows.
pub(super) fn action(job: &JobView) -> Option<JobAction> {
    job.action.parse().ok()
}

fn has_finished(job: &JobView) -> bool {
    job.status == JobStatus::Finished.into_str()
}

pub(super) fn has_ended(job: &JobView) -> bool {
    has_finished(job) || job.status == JobStatus::Stopped.into_str()
}

/// Whether it ran to its end without a failure. An erasure must also have skipped nothing.
pub(super) fn has_succeeded(job: &JobView) -> bool {
    has_finished(job) && job.failed == 0 && (action(job) != Some(JobAction::Erase) || job.skipped == 0)
}

/// The result of a job that has done all.
pub(super) fn summary(job: &JobView, kind: JobKind) -> String {
    let did = match action(job) {
        Some(JobAction::Erase) => {
            return format!("job {} has finished: it erased all {} that matched", job.id, job.done);
        }
        Some(JobAction::Replay) => "replayed",
        Some(JobAction::Discard) => "discarded",
        Some(JobAction::Cancel) => "cancelled",
        Some(JobAction::Backfill) => "copied",
        Some(JobAction::Resend) => "resent",
        None => "handled",
    };
    let skipped = match job.skipped {
        0 => String::new(),
        skipped if action(job) == Some(JobAction::Cancel) => {
            format!(", and skipped {skipped} that had been delivered or had ended otherwise")
        }
        skipped => format!(", and skipped {skipped} that had changed or expired"),
    };
    format!("job {} has finished: it {did} {}{skipped}", job.id, kind.count(job.done, false))
}

/// What a stop does to the job, and how to see the result.
pub(super) fn stop_notice(job: &JobView, kind: JobKind) -> String {
    let id = job.id;
    let command = kind.command();
    if has_finished(job) {
        return format!("job {id} had already finished. To see its result: {command} {id}");
    }
    if action(job) == Some(JobAction::Backfill) {
        return format!(
            "job {id} stops: the subscriber gets no more of the past, and new publications no longer wait for it. To see how \
             far it got: {command} {id}"
        );
    }
    format!(
        "job {id} stops, and leaves the remaining messages unchanged. To see how far it got: {command} {id}"
    )
}

/// The text beside the progress bar.
pub(super) fn progress_text(job: &JobView) -> String {
    match &job.waiting_for {
        Some(service) if action(job) == Some(JobAction::Cancel) => {
            format!("waits until the running attempts at {service} end")
        }
        Some(service) => format!("waits until the backlog of {service} has room"),
        None if job.matched.is_none() => "counting".to_owned(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn job(status: &str, failed: u64) -> JobView {
        let job = json!({
            "id": 7, "action": "replay", "filter": {}, "rate_per_second": 100, "status": status,
            "matched": 9, "done": 8, "skipped": 1, "failed": failed, "remaining": 0,
            "started_by": "ann", "started_at": "2026-11-23T08:00:00.000Z",
        });
        serde_json::from_value(job).unwrap()
    }

    #[test]
    fn the_end_of_a_job_is_one_line() {
        assert_eq!(
            summary(&job("finished", 0), JobKind::DeadLetters),
            "job 7 has finished: it replayed 8 dead letters, and skipped 1 that had changed or expired"
        );
        for (status, expected) in [("stopping", "how far it got"), ("finished", "had already finished")] {
            let stopped = stop_notice(&job(status, 0), JobKind::DeadLetters);
            assert!(stopped.contains(expected) && stopped.ends_with("dead-letters jobs 7"), "{stopped}");
        }
    }

    #[test]
    fn a_job_that_was_stopped_has_not_done_all() {
        assert!(has_succeeded(&job("finished", 0)) && !has_succeeded(&job("finished", 1)));
        assert!(has_ended(&job("stopped", 0)) && !has_succeeded(&job("stopped", 0)));
    }
}
