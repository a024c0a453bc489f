//! `messages erase`: removes the content of messages that have ended.

use hub_core::id::MessageId;
use hub_types::erasure::{ErasureView, SkippedMessageView};
use message_hub_client::{Call, Client, JobAction, JobFilter, MessageStatus};

use crate::bulk::{self, FilterArgs, JobKind, JobOptions, JobRequest};
use crate::{Exit, Failure, Output, output};

/// Erase the content of a message that has ended, or of all that match. This cannot be undone.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "message-hub messages erase [OPTIONS] <ID>
       message-hub messages erase [OPTIONS] --correlation-id <ID>",
    after_help = "Content, metadata, ordering key and responses go; the record stays. A publication is erased with its copies, and the \
        message of a saga with that whole saga. Exit code 6 if something keeps its content because it has not ended.",
    mut_arg("error", |arg| arg.hide(true)),
    mut_arg("http_status", |arg| arg.hide(true))
)]
pub(super) struct Erase {
    /// The message.
    #[arg(id = "ids", value_name = "ID", required_unless_present = "filter")]
    id: Option<MessageId>,
    /// Why, for the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    choice: FilterArgs,
    /// Only those with this `metadata.correlation_id`.
    #[arg(long, group = "filter", value_name = "ID")]
    correlation_id: Option<String>,
    #[command(flatten)]
    options: JobOptions,
}

impl Erase {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), Failure> {
        if let Some(id) = self.id {
            return erase_one(client, output, &format!("/api/v1/messages/{id}"), self.reason).await;
        }

        let request = JobRequest {
            action: JobAction::Erase,
            filter: JobFilter {
                correlation_id: self.correlation_id,
                ..self.choice.to_filter(JobKind::Messages)
            },
            out_of_order: None,
            options: &self.options,
            reason: self.reason.as_deref(),
        };
        bulk::run(client, output, JobKind::Messages, request).await
    }
}

/// Erases the message or the saga at `path`.
pub(crate) async fn erase_one(
    client: &Client,
    output: Output,
    path: &str,
    reason: Option<String>,
) -> Result<(), Failure> {
    let response = client.send(Call::delete(format!("{path}/content")).reason(reason)).await?;
    let ErasureView { erased, saga_id, skipped, resends_searched_to } = response.json()?;

    if output.is_table() {
        let saga = saga_id.map(|id| format!("the saga {id} and ")).unwrap_or_default();
        output::note(&format!("erased {saga}{}", JobKind::Messages.count(erased.len() as u64, false)));
    } else {
        output.raw(&response.body)?;
    }

    if let Some(time) = resends_searched_to {
        output::note(&format!(
            "the search for resends has stopped at {time}: if there are later ones, erase them by their ids, or with a filter"
        ));
    }
    for SkippedMessageView { id, status } in &skipped {
        let cure = match status {
            MessageStatus::DeadLetter => "Replay or discard it, and repeat this command",
            _ if status.has_ended() => "Repeat this command once its resends have ended",
            _ => "Repeat this command once it has ended",
        };
        output::note(&format!("left out: {id} is {status}. {cure}"));
    }
    if skipped.is_empty() { Ok(()) } else { Err(Failure::Reported(Exit::Partial)) }
}
