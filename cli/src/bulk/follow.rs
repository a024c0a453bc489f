//! Shows the progress of a job until it ends. An interrupt stops the job only if this command has begun it.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use message_hub_client::{Answer, Call, Client};
use serde::Deserialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use super::JobKind;
use super::jobs::ITEM;
use crate::commands::cluster;
use crate::output::{self, Output};
use crate::watch::{Outage, is_transient};
use crate::{Exit, Failure};

/// How often the job is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
pub(super) struct Job {
    id: u64,
    action: String,
    status: String,
    #[serde(default)]
    waiting_for: Option<String>,
    matched: Option<u64>,
    remaining: Option<u64>,
    done: u64,
    skipped: u64,
    failed: u64,
}

impl Job {
    fn has_ended(&self) -> bool {
        matches!(self.status.as_str(), "finished" | "stopped")
    }

    /// Whether it ran to its end without a failure. An erasure must also have skipped nothing.
    fn has_succeeded(&self) -> bool {
        self.status == "finished" && self.failed == 0 && (self.action != "erase" || self.skipped == 0)
    }

    /// The result of a job that has done all.
    fn summary(&self, kind: JobKind) -> String {
        let did = match self.action.as_str() {
            "erase" => {
                return format!("job {} has finished: it erased all {} that matched", self.id, self.done);
            }
            "replay" => "replayed",
            "discard" => "discarded",
            "cancel" => "cancelled",
            "backfill" => "copied",
            _ => "resent",
        };
        let skipped = match self.skipped {
            0 => String::new(),
            skipped if self.action == "cancel" => {
                format!(", and skipped {skipped} that had been delivered or had ended otherwise")
            }
            skipped => format!(", and skipped {skipped} that had changed or expired"),
        };
        format!("job {} has finished: it {did} {}{skipped}", self.id, kind.count(self.done, false))
    }

    /// What a stop does to the job, and how to see the result.
    pub(super) fn stop_notice(&self, kind: JobKind) -> String {
        let id = self.id;
        let command = kind.command();
        if self.status == "finished" {
            return format!("job {id} had already finished. To see its result: {command} {id}");
        }
        if self.action == "backfill" {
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
    fn progress_text(&self) -> String {
        match &self.waiting_for {
            Some(service) if self.action == "cancel" => {
                format!("waits until the running attempts at {service} end")
            }
            Some(service) => format!("waits until the backlog of {service} has room"),
            None if self.matched.is_none() => "counting".to_owned(),
            None => String::new(),
        }
    }
}

/// Begins a job with this call, and follows it. Ctrl-C or SIGTERM stops the job, and a second one ends the
/// wait for that.
pub(super) async fn begin(client: &Client, output: Output, kind: JobKind, call: Call) -> Result<(), Failure> {
    // The job may exist before its id is known here, so no signal may end the process from now on.
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::failed)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(Failure::failed)?;
    let mut interrupted = async || tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} };

    let stop_requested = Notify::new();
    let work = async {
        let first = client.send(call).await?;
        let id = first.json::<Job>()?.id;
        match watch(client, kind, first, stop_requested.notified()).await? {
            Some(last) => report(output, kind, &last),
            None => stop(client, output, kind, id).await,
        }
    };
    let signals = async {
        interrupted().await;
        stop_requested.notify_one();
        interrupted().await;
    };

    tokio::select! {
        result = work => result,
        () = signals => {
            output::note(&format!("the job may still run. To see and stop it: {}", kind.command()));
            Err(Failure::Reported(Exit::Unknown))
        }
    }
}

/// Stops an interrupted job, and shows how far it got.
async fn stop(client: &Client, output: Output, kind: JobKind, id: u64) -> Result<(), Failure> {
    output::note(&format!("stopping job {id}"));
    let call = Call::delete(format!("{}/{id}", kind.path())).reason(Some("interrupted".to_owned()));
    let stopping = client.send(call).await.inspect_err(|_| {
        output::note(&format!("job {id} may still run. To stop it: {} {id} --stop", kind.command()));
    })?;

    let last = poll_until_ended(client, kind, stopping, &ProgressBar::hidden()).await?;
    report(output, kind, &last)?;
    output::note("the interrupt came too late to stop it");
    Err(Failure::Reported(Exit::Failed))
}

/// Follows a job that runs already, and leaves it running after Ctrl-C. `first` is the answer that described
/// it first.
pub(super) async fn follow(
    client: &Client,
    output: Output,
    kind: JobKind,
    first: Answer,
) -> Result<(), Failure> {
    let id = first.json::<Job>()?.id;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::failed)?;

    let Some(last) = watch(client, kind, first, interrupt.recv()).await? else {
        output::note(&format!("job {id} goes on. To stop it: {} {id} --stop", kind.command()));
        return Err(Failure::Reported(Exit::Unknown));
    };
    report(output, kind, &last)
}

/// Shows the progress, and returns the job as it has ended; `None` if `interrupted` comes first.
async fn watch(
    client: &Client,
    kind: JobKind,
    first: Answer,
    interrupted: impl Future,
) -> Result<Option<Answer>, Failure> {
    let job: Job = first.json()?;
    output::note(&format!("following job {}", job.id));

    let bar = progress_bar()?;
    let ended = async {
        if job.action != "erase" && !job.has_ended() && cluster::is_restored(client).await {
            output::note("the cluster was restored, so the job waits for: message-hub cluster resume");
        }
        poll_until_ended(client, kind, first, &bar).await
    };
    let last = tokio::select! {
        biased;
        _ = interrupted => None,
        last = ended => Some(last),
    };
    bar.finish_and_clear();
    last.transpose()
}

/// Shows a job that has ended, and fails unless it has done all.
fn report(output: Output, kind: JobKind, last: &Answer) -> Result<(), Failure> {
    let job: Job = last.json()?;
    if job.has_succeeded() && output.is_table() {
        output::note(&job.summary(kind));
        return Ok(());
    }
    output.item(&last.body, ITEM)?;
    if job.has_succeeded() { Ok(()) } else { Err(Failure::Reported(Exit::Partial)) }
}

pub(crate) fn progress_bar() -> Result<ProgressBar, Failure> {
    if !output::is_stderr_terminal() {
        return Ok(ProgressBar::hidden());
    }
    let style =
        ProgressStyle::with_template("{bar:40} {human_pos}/{human_len} {msg}").map_err(Failure::failed)?;
    Ok(ProgressBar::new(0).with_style(style))
}

/// Reads the job again and again. If the cluster does not answer, it keeps trying.
async fn poll_until_ended(
    client: &Client,
    kind: JobKind,
    mut response: Answer,
    bar: &ProgressBar,
) -> Result<Answer, Failure> {
    let mut outage = Outage::default();
    loop {
        let job: Job = response.json()?;
        if let (Some(matched), Some(remaining)) = (job.matched, job.remaining) {
            bar.set_length(matched);
            bar.set_position(matched.saturating_sub(remaining));
        }
        bar.set_message(job.progress_text());
        if job.has_ended() {
            return Ok(response);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match client.send(Call::get(format!("{}/{}", kind.path(), job.id))).await {
            Ok(next) => {
                outage.on_success();
                response = next;
            }
            Err(error) if is_transient(&error) => {
                if let Some(notice) = outage.on_failure(&error) {
                    bar.suspend(|| output::note(&notice));
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(status: &str, failed: u64) -> Job {
        Job {
            id: 7,
            action: "replay".to_owned(),
            status: status.to_owned(),
            waiting_for: None,
            matched: Some(9),
            remaining: Some(0),
            done: 8,
            skipped: 1,
            failed,
        }
    }

    #[test]
    fn the_end_of_a_job_is_one_line() {
        let result = job("finished", 0).summary(JobKind::DeadLetters);
        assert_eq!(
            result,
            "job 7 has finished: it replayed 8 dead letters, and skipped 1 that had changed or expired"
        );
        for (status, expected) in [("stopping", "how far it got"), ("finished", "had already finished")] {
            let stopped = job(status, 0).stop_notice(JobKind::DeadLetters);
            assert!(stopped.contains(expected) && stopped.ends_with("dead-letters jobs 7"), "{stopped}");
        }
    }

    #[test]
    fn a_job_that_was_stopped_has_not_done_all() {
        assert!(job("finished", 0).has_succeeded() && !job("finished", 1).has_succeeded());
        assert!(job("stopped", 0).has_ended() && !job("stopped", 0).has_succeeded());
    }
}
