//! Bulk jobs: counts the messages that match, asks whether to begin, starts the job, and shows its progress.

mod filter;
mod follow;
mod jobs;
mod status;

pub(crate) use filter::{FilterArgs, JobOptions, JobRequest};
pub(crate) use follow::progress_bar;
pub(crate) use jobs::Jobs;

use std::io::IsTerminal as _;

use hub_core::message::DeadReason;
use hub_types::job::{JobExclusion, JobInput, JobPreview};
use hub_types::shell::one_line;
use message_hub_client::{Call, Client, JobAction, MessageView};
use serde_json::json;

use crate::commands::messages::columns;
use crate::{Exit, Failure, Output, output, unregistered};

/// The messages that a job is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobKind {
    /// Dead letters.
    DeadLetters,
    /// Other messages.
    Messages,
}

impl JobKind {
    /// The path of its jobs.
    const fn path(self) -> &'static str {
        match self {
            Self::DeadLetters => "/api/v1/dead-letters/jobs",
            Self::Messages => "/api/v1/messages/jobs",
        }
    }

    /// The call that begins or previews a job.
    fn call(self, input: &JobInput) -> Call {
        Call::post(self.path()).json(json!(input).to_string())
    }

    /// The command that shows its jobs.
    const fn command(self) -> &'static str {
        match self {
            Self::DeadLetters => "message-hub dead-letters jobs",
            Self::Messages => "message-hub messages jobs",
        }
    }

    /// For example `5 messages`.
    pub(crate) fn count(self, number: u64, more: bool) -> String {
        let (one, many) = match self {
            Self::DeadLetters => ("dead letter", "dead letters"),
            Self::Messages => ("message", "messages"),
        };
        let least = if more { "more than " } else { "" };
        format!("{least}{number} {}", if number == 1 && !more { one } else { many })
    }
}

/// Whether the user must repeat the command for these messages.
fn needs_repeat(exclusion: &JobExclusion) -> bool {
    matches!(exclusion.reason.as_str(), "open" | "dead_letter" | "open_saga" | "damaged")
}

/// How many messages match, and a verb in the right number: `1 message matches`, `5 messages match`.
fn describe_matches(preview: &JobPreview<'_>, kind: JobKind, [one, many]: [&str; 2]) -> String {
    let is_one = preview.matched == 1 && preview.sagas.unwrap_or(0) == 0 && !preview.more;
    format!("{} {}", count_matches(preview, kind), if is_one { one } else { many })
}

/// For example `5 messages and 1 whole saga`.
fn count_matches(preview: &JobPreview<'_>, kind: JobKind) -> String {
    let messages = kind.count(preview.matched, preview.more);
    match preview.sagas.unwrap_or(0) {
        0 => messages,
        1 => format!("{messages} and 1 whole saga"),
        sagas => format!("{messages} and {sagas} whole sagas"),
    }
}

/// Runs a job on all matching messages, after confirmation.
pub(crate) async fn run(
    client: &Client,
    output: Output,
    kind: JobKind,
    request: JobRequest<'_>,
) -> Result<(), Failure> {
    let mut input = request.dry_run();
    let response = client.send(kind.call(&input)).await?;
    let preview: JobPreview<'_> = response.json()?;
    for exclusion in &preview.excluded {
        output::note(&format!("left out: {}, {}", kind.count(exclusion.count, false), exclusion.explanation));
        if needs_repeat(exclusion) {
            exclusion.ids.iter().for_each(|id| output::note(&format!("  {id}")));
        }
    }
    let out_of_order = preview.out_of_order.unwrap_or(0);
    if out_of_order > 0 {
        let count = kind.count(out_of_order, false);
        output::note(&format!(
            "warning: {count} would arrive after newer messages with the same ordering key"
        ));
    }
    if let Some(since) = &preview.history_since {
        output::note(&format!(
            "warning: the history begins at {since}; a message that ended earlier cannot be resent"
        ));
    }

    let matches_none = preview.matched == 0 && preview.sagas.unwrap_or(0) == 0 && !preview.more;
    if let Some(service) = request.filter.service.as_ref().filter(|_| matches_none) {
        unregistered::check(client, service).await;
    }
    if request.options.dry_run {
        if !output.is_table() {
            return output.raw(&response.body);
        }
        output::note(&describe_matches(&preview, kind, ["matches", "match"]));
        warn_if_rejected(client, kind, &request).await;
        return output::print_list(&preview.newest, columns::JOB_PREVIEW);
    }
    if matches_none && !output.is_table() {
        output.raw(&response.body)?;
    }
    if matches_none && preview.excluded.iter().any(needs_repeat) {
        let verb = if input.action == JobAction::Erase { "erased" } else { "done" };
        output::note(&format!("nothing can be {verb} yet"));
        return Err(Failure::Reported(Exit::Partial));
    }
    if matches_none {
        output::note("nothing matches, so there is nothing to do");
        return Ok(());
    }
    if out_of_order > 0 && request.out_of_order.is_none() {
        output::note(
            "error: add --out-of-order send to replay them anyway, or --out-of-order skip to leave them out",
        );
        return Err(Failure::Reported(Exit::Refused));
    }
    warn_if_rejected(client, kind, &request).await;
    if !request.options.yes && !confirm(kind, &request, &preview)? {
        return Err(output::report_declined());
    }
    // The job covers the same period as the preview, however long the question took.
    input.dry_run = Some(false);
    let before = match kind {
        JobKind::DeadLetters => &mut input.filter.died_before,
        JobKind::Messages => &mut input.filter.created_before,
    };
    *before = Some(preview.cutoff);

    follow::begin(client, output, kind, kind.call(&input)).await
}

/// Says how many of the dead letters to replay were refused by their target, which would refuse the same
/// content again.
async fn warn_if_rejected(client: &Client, kind: JobKind, request: &JobRequest<'_>) {
    let rejected = DeadReason::Rejected.into_str();
    let mut input = request.dry_run();
    if input.action != JobAction::Replay
        || input.filter.reason.as_ref().is_some_and(|reason| reason != rejected)
    {
        return;
    }

    input.filter.reason = Some(rejected.to_owned());
    let call = kind.call(&input);
    let Ok(preview) = client.send(call).await.and_then(|response| response.json::<JobPreview<'_>>()) else {
        return;
    };
    if let Some(MessageView { id, .. }) = preview.newest.first() {
        output::note(&format!(
            "warning: {} refused by the target. Unless the target has changed, it refuses the same content again. To see what \
             helps: message-hub messages get {id}",
            describe_matches(&preview, kind, ["was", "were"])
        ));
    }
}

/// Describes the job, and asks whether it may begin.
fn confirm(kind: JobKind, request: &JobRequest<'_>, preview: &JobPreview<'_>) -> Result<bool, Failure> {
    let what = count_matches(preview, kind);
    let rate = request.rate();
    output::note(&format!("{} {what}, at most {rate} a second. The newest:", request.action.into_str()));
    for MessageView { id, target_service, message_type, error_message, target_reason, .. } in &preview.newest
    {
        let error = target_reason.as_deref().or(error_message.as_deref()).unwrap_or_default();
        output::note(&one_line(&format!("{id}  {target_service}  {message_type}  {error}")));
    }
    if !std::io::stdin().is_terminal() {
        let cause = "there is no terminal to ask on: add --yes to skip the question";
        return Err(Failure::Usage(cause.to_owned()));
    }
    output::confirm("Begin?")
}

#[cfg(test)]
mod tests {
    use hub_core::time::Timestamp;

    use super::*;

    #[test]
    fn counts_are_written_as_people_say_them() {
        assert_eq!(JobKind::DeadLetters.count(1, false), "1 dead letter");
        assert_eq!(JobKind::Messages.count(0, false), "0 messages");
        assert_eq!(JobKind::DeadLetters.count(10_000, true), "more than 10000 dead letters");
        let describe = |matched, more| {
            let preview = JobPreview {
                excluded: Vec::new(),
                cutoff: Timestamp::EPOCH,
                history_since: None,
                sagas: None,
                out_of_order: None,
                matched,
                more,
                newest: Vec::new(),
            };
            describe_matches(&preview, JobKind::DeadLetters, ["matches", "match"])
        };
        assert_eq!(describe(1, false), "1 dead letter matches");
        assert_eq!(describe(2, false), "2 dead letters match");
        assert_eq!(describe(1, true), "more than 1 dead letters match");
    }
}
