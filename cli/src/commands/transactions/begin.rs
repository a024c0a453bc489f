//! `transactions begin`.

use hub_core::id::BranchId;
use hub_types::transaction::{ParticipantInput, TransactionInput};
use message_hub_client::{Call, Client, Error, Problem, push_query};

use super::BASE;
use super::show::{show_begun, show_decision};
use crate::arg_parsers::json_text;
use crate::{Failure, Output, note, time_args};

/// Begin a transaction.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example: message-hub transactions begin --participant inventory --participant payment --one-shot"
)]
pub(super) struct Begin {
    /// A registered service that takes part, with the id of its branch if that is not its name; may be given
    /// several times.
    #[arg(long, value_parser = parse_participant, value_name = "[ID=]SERVICE")]
    participant: Vec<ParticipantInput>,
    /// A JSON object of up to 16 KiB that only this participant is told; may be given once for each.
    #[arg(long, value_parser = parse_branch_value, value_name = "ID=JSON|ID=@FILE")]
    participant_metadata: Vec<(BranchId, String)>,
    /// A message that travels only if it commits, as the hub takes it; may be given several times.
    #[arg(long, value_name = "JSON|@FILE|-")]
    message: Vec<String>,
    /// A JSON object of up to 4 KiB that all participants are told; @FILE reads a file.
    #[arg(long, value_name = "JSON|@FILE|-")]
    metadata: Option<String>,
    /// Roll back if it is still active after this time, in whole seconds [default: the hub's setting].
    #[arg(long, value_parser = time_args::parse_seconds, value_name = "DURATION")]
    active_for: Option<u64>,
    /// Commit in the same call, if all participants can.
    #[arg(long)]
    one_shot: bool,
    /// Requests with the same key are carried out once [default: a new key].
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
}

impl Begin {
    pub(super) fn call(&self) -> Result<Call, Failure> {
        let body = serde_json::to_string(&self.input()?).map_err(Failure::failed)?;
        let mut call = Call::post(BASE).json(body).key(self.idempotency_key.clone());

        // The response then comes only once the outcome is known.
        if self.one_shot {
            push_query(&mut call.path, "mode", "one_shot");
            call = call.long();
        }
        Ok(call)
    }

    fn input(&self) -> Result<TransactionInput, Failure> {
        let mut participants = self.participant.clone();
        for (id, text) in &self.participant_metadata {
            let one = participants.iter_mut().find(|one| one.branch() == *id && one.metadata.is_none());
            let one = one.ok_or_else(|| {
                Failure::Usage(format!(
                    "--participant-metadata {id}: no --participant has this id, or it is there twice"
                ))
            })?;
            one.metadata = Some(json_text("--participant-metadata", text)?);
        }

        let messages = self.message.iter().map(|text| json_text("--message", text));
        Ok(TransactionInput {
            participants,
            messages: messages.collect::<Result<_, _>>()?,
            metadata: self.metadata.as_deref().map(|text| json_text("--metadata", text)).transpose()?,
            // The hub refuses a time that is too long, and names its limit.
            timeout_seconds: self.active_for.map(|seconds| u32::try_from(seconds).unwrap_or(u32::MAX)),
        })
    }

    /// Sends its [call](Self::call), and prints the result.
    pub(super) async fn send(&self, client: &Client, output: Output, call: Call) -> Result<(), Failure> {
        let response =
            client.send(call).await.inspect_err(note_transaction_id).map_err(Failure::Idempotent)?;
        if !self.one_shot {
            return show_begun(output, &response);
        }

        if self.participant.is_empty() && self.message.is_empty() {
            note(
                "warning: the transaction did nothing: name its services with --participant, or add messages with \
                 --message",
            );
        }
        show_decision(output, &response)
    }
}

/// Names a transaction that was begun although the call failed: it was rolled back, or its outcome is not
/// known yet.
fn note_transaction_id(error: &Error) {
    let id = |problem: &Problem| problem.transaction_id;
    if let Some(id) = error.problem().and_then(id) {
        note(&format!("transaction {id}: message-hub transactions show {id}"));
    }
}

fn parse_participant(text: &str) -> Result<ParticipantInput, String> {
    let (id, service) = text.split_once('=').map_or((None, text), |(id, service)| (Some(id), service));
    let id = id.map(|id| id.parse().map_err(|error| format!("{id} {error}"))).transpose()?;
    let service = service.parse().map_err(|error| format!("{service} {error}"))?;
    Ok(ParticipantInput { id, ..ParticipantInput::new(service) })
}

fn parse_branch_value(text: &str) -> Result<(BranchId, String), String> {
    let (id, json) = text.split_once('=').ok_or("needs ID=JSON")?;
    Ok((id.parse().map_err(|error| format!("{id} {error}"))?, json.to_owned()))
}
