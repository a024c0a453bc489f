//! Ties a message that is sent again to its original: `?resends` and `?replaces`.

use hub_core::error::{FieldError, code};
use hub_core::id::MessageId;
use hub_core::message::{Derivation, Message, NewMessage, Record};
use hub_core::port::{Consistency, KeyUse};
use hub_types::message::ResendError;

use super::read::{audited_unless_sender, no_message};
use crate::extract::Params;
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::admission::Admission;
use crate::v1::control::ChangeRequest;

/// The message that a request sends again.
#[derive(Clone, Copy)]
pub(super) enum OriginalMessage {
    /// It stays as it is.
    Resent(MessageId),
    /// It is a dead letter, which the store discards in the same write.
    Replaced(MessageId),
}

impl OriginalMessage {
    pub(super) fn from_params(params: &mut Params) -> Option<Self> {
        const ID: &str = "the id of a message";
        let resent = params.parsed("resends", ID).map(Self::Resent);
        let replaced = params.parsed("replaces", ID).map(Self::Replaced);

        if resent.is_some() && replaced.is_some() {
            params.invalid("resends cannot be combined with replaces");
        }
        resent.or(replaced)
    }

    /// The original, if it exists for the caller.
    pub(super) async fn read(self, admission: &Admission<'_>) -> Result<Option<Record>, Problem> {
        let Admission { hub, caller, deadline, .. } = *admission;
        let (Self::Resent(id) | Self::Replaced(id)) = self;

        let found = hub.store_call(deadline, hub.store.get(id, Consistency::Linearizable, deadline)).await;
        Ok(found.map_err(read_problem)?.filter(|record| caller.can_see(&record.message)))
    }

    /// Completes the new message. The store checks the status of the original, because it must recognise a
    /// repeat first.
    pub(super) async fn apply(
        self,
        admission: &Admission<'_>,
        found: Option<Record>,
        message: &mut NewMessage,
    ) -> Result<(), Problem> {
        let hub = admission.hub;
        let (Self::Resent(id) | Self::Replaced(id)) = self;
        let Some(record) = found else {
            // The key of an earlier request can outlive the original.
            return reject_unless_repeat(admission, message, no_message().message_id(id)).await;
        };
        let original = &record.message;

        if original.erased_at().is_some() {
            let rejection = Problem::new(code::MESSAGE_CONFLICT, ResendError::Erased.to_string());
            return reject_unless_repeat(admission, message, rejection.message_id(id)).await;
        }

        check_successor(original, message)?;
        if let Some(mismatch) =
            hub.view.with(|state| state.kind_mismatch(&original.target, state.is_publication(&record)))
        {
            let detail =
                format!("the original cannot be sent again: {}. Send a new message", mismatch.as_str());
            let rejection = Problem::new(code::MESSAGE_CONFLICT, detail).message_id(id);
            return reject_unless_repeat(admission, message, rejection).await;
        }

        if let Self::Replaced(id) = self {
            if record.is_expired_head(hub.clock.now()) {
                let detail = "the original has expired, and its ordering key has gone on: a correction would arrive out of order";
                return Err(Problem::new(code::MESSAGE_CONFLICT, detail).message_id(id));
            }
            message.inherit_from(original, Derivation::Correction);
        } else {
            message.inherit_from(original, Derivation::Resend);
        }
        Ok(())
    }

    /// Runs the write. The audit log records it, unless the sender itself asks.
    pub(super) async fn audited<T>(
        self,
        hub: &Hub,
        change: &ChangeRequest,
        is_own: bool,
        write: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let (action, id) = match self {
            Self::Resent(id) => ("message.resend", id),
            Self::Replaced(id) => ("dead_letter.replace", id),
        };
        audited_unless_sender(hub, change, action, (id, is_own), write).await
    }

    /// Refuses a request that the store has taken for a repeat of the original.
    pub(super) fn require_new(self, accepted: MessageId) -> Result<(), Problem> {
        let (Self::Resent(id) | Self::Replaced(id)) = self;
        if accepted == id {
            let detail =
                "nothing was sent, because the idempotency key is that of the original: use a new one";
            return Err(Problem::new(code::MESSAGE_CONFLICT, detail).message_id(id));
        }
        Ok(())
    }
}

async fn reject_unless_repeat(
    admission: &Admission<'_>,
    message: &NewMessage,
    rejection: Problem,
) -> Result<(), Problem> {
    let is_repeat = admission.find_repeats(vec![message.clone()]).await? == [KeyUse::SameBody];
    if is_repeat { Ok(()) } else { Err(rejection) }
}

fn check_successor(original: &Message, message: &NewMessage) -> Result<(), Problem> {
    if original.saga_id().is_some() {
        let detail = "the original belongs to a saga, which alone can send it again";
        return Err(Problem::new(code::MESSAGE_CONFLICT, detail).message_id(original.id));
    }
    if message.hold.is_some() {
        return Err(Problem::new(
            code::BAD_REQUEST,
            "a message that is sent again cannot be held, or be part of a transaction",
        ));
    }

    let fields = [
        ("/sender_service", message.sender == original.sender),
        ("/target_service", message.target == original.target),
        ("/ordering_key", message.ordering_key == original.ordering_key),
    ];
    let changed = fields.into_iter().filter(|(_, is_same)| !is_same);
    let errors: Vec<_> =
        changed.map(|(pointer, _)| FieldError::invalid(pointer, "must be that of the original")).collect();
    if errors.is_empty() { Ok(()) } else { Err(Problem::fields(errors)) }
}
