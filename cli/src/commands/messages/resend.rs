//! `messages resend`: sends messages that have ended again, as new ones.

use hub_core::id::{MessageId, ServiceName};
use message_hub_client::{
    Call, Client, JobAction, JobFilter, MessageStatus, MessageView, ResendError, ResendKind,
};

use super::show_accepted;
use crate::bulk::{self, FilterArgs, JobKind, JobOptions, JobRequest};
use crate::{Exit, Failure, Output, output, unregistered};

/// Send a message that has ended again, or all that match, as new ones with the same content.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "message-hub messages resend [OPTIONS] <ID>
       message-hub messages resend [OPTIONS] --service <SERVICE>",
    after_help = "Works for messages that were delivered, cancelled, discarded or expired. The new message has an id \
of its own; `resent_from` in its metadata is the old one. It keeps priority, retries, and a scheduled time \
        that has not come yet. A held message that was never released is not sent."
)]
pub(super) struct Resend {
    /// The message.
    #[arg(id = "ids", value_name = "ID", required_unless_present = "filter")]
    id: Option<MessageId>,
    /// Requests with the same key are carried out once [default: a new key].
    #[arg(long, value_name = "KEY", conflicts_with = "filter")]
    idempotency_key: Option<String>,
    #[command(flatten)]
    choice: FilterArgs,
    /// Only those of this status: delivered, cancelled, expired, discarded [default: delivered].
    #[arg(long, requires = "filter")]
    status: Option<String>,
    /// Why, for the record.
    #[arg(long, requires = "filter")]
    reason: Option<String>,
    #[command(flatten)]
    options: JobOptions,
}

impl Resend {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), Failure> {
        let Some(id) = self.id else {
            if let Some(name) = &self.choice.service {
                note_if_topic(client, name).await;
            }

            let filter =
                JobFilter { status: self.status.clone(), ..self.choice.to_filter(JobKind::Messages) };
            let options = &self.options;
            let reason = self.reason.as_deref();
            let request =
                JobRequest { action: JobAction::Resend, filter, out_of_order: None, options, reason };
            return bulk::run(client, output, JobKind::Messages, request).await;
        };
        let message: MessageView<'_> =
            client.send(Call::get(format!("/api/v1/messages/{id}"))).await?.json()?;
        if let Some(advice) = why_not_replayable(&message, message_hub_client::source::unix_seconds()) {
            output::note(&format!("error: {advice}"));
            return Err(Failure::Reported(Exit::Refused));
        }

        let erased = message.erased_at.map(|_| ResendError::Erased.to_string());
        if let Some(reason) =
            erased.or_else(|| why_not_resendable(id, &message.status, message.contents_hidden))
        {
            output::note(&format!("error: {reason}"));
            return Err(Failure::Reported(Exit::Refused));
        }
        let request = message.to_input(ResendKind::Unchanged).map_err(Failure::failed)?;
        let body = serde_json::to_string(&request).map_err(Failure::failed)?;
        let call = Call::post(format!("/api/v1/messages?resends={id}")).json(body).key(self.idempotency_key);

        match client.send(call).await {
            Ok(response) => show_accepted(output, &response),
            Err(error) if message.copies.is_some() => {
                Err(unregistered::publication_failure(&message.target_service, error))
            }
            Err(error) => Err(unregistered::send_failure(client, &message.target_service, error).await),
        }
    }
}

async fn note_if_topic(client: &Client, name: &ServiceName) {
    if client.send(Call::get(format!("/api/v1/topics/{name}"))).await.is_ok() {
        output::note(&format!(
            "all subscribers of {name} get these again. For one that lacks them: message-hub topics subscribe {name} SERVICE \
             --since 24h"
        ));
    }
}

/// The way out for a dead letter that has expired, which `dead-letters replay` refuses.
fn why_not_replayable(message: &MessageView<'_>, now_s: u64) -> Option<String> {
    let has_expired = message.expires_at?.as_millis().unsigned_abs() / 1_000 <= now_s;
    let id = message.id;

    (message.status == MessageStatus::DeadLetter && has_expired).then(|| {
        format!(
            "the message is a dead letter that has expired, so it cannot be replayed. To send it late, as a new one: \
             message-hub dead-letters discard {id} && message-hub messages resend {id}"
        )
    })
}

/// Why a message is not sent again, and what to do instead.
fn why_not_resendable(id: MessageId, status: &MessageStatus, contents_hidden: bool) -> Option<String> {
    use MessageStatus as S;
    match status {
        S::Delivered | S::Cancelled | S::Discarded | S::Expired => contents_hidden.then(|| {
            "the token may not read the message's content. Use its sender's token with messages:read, or one with \
             messages:admin"
                .to_owned()
        }),
        S::DeadLetter => Some(format!(
            "the message is a dead letter. Send it again with its own id: message-hub dead-letters replay {id}"
        )),
        S::Held | S::Pending | S::Delivering | S::Retrying => Some(format!(
            "the message is {status}: the hub still has it. To see what it waits for: message-hub messages get {id}"
        )),
        S::Unknown(_) => Some(format!(
            "the message is {status}, which this version does not know. Use a message-hub as new as the cluster's"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_has_ended_is_sent_again() {
        let id: MessageId = "00000000-0001-7000-8000-000000000001".parse().unwrap();
        assert_eq!(why_not_resendable(id, &MessageStatus::Delivered, false), None);
        assert!(why_not_resendable(id, &MessageStatus::Cancelled, true).unwrap().contains("may not read"));
        assert!(
            why_not_resendable(id, &MessageStatus::DeadLetter, false)
                .unwrap()
                .ends_with(&format!("replay {id}"))
        );
        assert!(why_not_resendable(id, &MessageStatus::Pending, false).unwrap().contains("pending"));
        let unknown = MessageStatus::Unknown("parked".to_owned());
        assert!(why_not_resendable(id, &unknown, false).unwrap().contains("parked"));
    }
}
