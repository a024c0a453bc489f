//! Shows the progress of a job until it ends. An interrupt stops the job only if this command has begun it.

use std::time::Duration;

use hub_types::enums::JobAction;
use hub_types::job::JobView;
use indicatif::{ProgressBar, ProgressStyle};
use message_hub_client::{Answer, Call, Client};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use super::JobKind;
use super::jobs::ITEM;
use super::status::{action, has_ended, has_succeeded, progress_text, summary};
use crate::commands::cluster;
use crate::output::{self, Output};
use crate::watch::{Outage, is_transient};
use crate::{Exit, Failure};

/// How often the job is read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
        let id = first.json::<JobView>()?.id;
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
    let id = first.json::<JobView>()?.id;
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
    let job: JobView = first.json()?;
    output::note(&format!("following job {}", job.id));

    let bar = progress_bar()?;
    let ended = async {
        if action(&job) != Some(JobAction::Erase) && !has_ended(&job) && cluster::is_restored(client).await {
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
    let job: JobView = last.json()?;
    if has_succeeded(&job) && output.is_table() {
        output::note(&summary(&job, kind));
        return Ok(());
    }
    output.item(&last.body, ITEM)?;
    if has_succeeded(&job) { Ok(()) } else { Err(Failure::Reported(Exit::Partial)) }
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
        let job: JobView = response.json()?;
        if let (Some(matched), Some(remaining)) = (job.matched, job.remaining) {
            bar.set_length(matched);
            bar.set_position(matched.saturating_sub(remaining));
        }
        bar.set_message(progress_text(&job));
        if has_ended(&job) {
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
