//! Commands about bulk jobs.

use super::requests::CachedReply;
use super::services::{check_formats, invalid};
use super::{JobCommand, Refusal, State};
use crate::breaker::is_valid_comment;
use crate::error::FieldError;
use crate::formats::Formats;
use crate::job::{Action, Job};

/// Performs any job command.
pub(super) fn apply(state: &mut State, command: &JobCommand) -> Result<CachedReply, Refusal> {
    match command {
        JobCommand::Begin(spec) => {
            check_formats(state, spec.formats())?;
            spec.check().map_err(invalid)?;
            state.jobs.begin((**spec).clone()).map(CachedReply::Job).ok_or(Refusal::TooManyJobs)
        }
        JobCommand::Progress(progress) => {
            if !progress.deferred.is_empty() {
                check_formats(state, Formats::V0_3)?;
            }
            Ok(CachedReply::Changed(state.jobs.apply_progress(progress).into()))
        }
        JobCommand::Stop { job, by, at } => {
            if !is_valid_comment(by) {
                let detail = "must be 1 to 200 bytes without control characters";
                return Err(invalid(FieldError::invalid("/by", detail)));
            }
            state.jobs.stop(*job, by, *at).map(|()| CachedReply::Job(*job)).ok_or(Refusal::NoJob)
        }
    }
}

/// A restored cluster does not continue the jobs of the old one, which may have finished them. But a backfill
/// starts again: it copies only what the restored store lacks, and a stop would let the held copies pass the
/// earlier ones.
pub(super) fn mark_restored(state: &mut State) {
    let running: Vec<_> = state.jobs.running().cloned().collect();
    for job in running {
        if job.spec.action == Action::Backfill && job.stopped_by.is_none() {
            state.jobs.put(Job::new(job.id, job.spec.clone()));
            continue;
        }

        let at = state.clock;
        state.jobs.stop(job.id, &"restore".into(), at);
        // The rest of its current page is dropped.
        let Some(job) = state.jobs.get(job.id).cloned().filter(|job| job.ended_at.is_none()) else {
            continue;
        };
        state.jobs.put(Job {
            page: Default::default(),
            ended_at: Some(at),
            deferred: Default::default(),
            waits_for: None,
            ..(*job).clone()
        });
    }
}
