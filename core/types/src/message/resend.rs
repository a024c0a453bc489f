//! Turns a message that a node has shown into the request that sends it again as a new one.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::value::{RawValue, to_raw_value};

use super::{MessageInput, MessageView, hold};
use crate::id::{MessageId, SagaId};

/// The metadata entry that names the original of a resent message.
pub const RESENT_FROM: &str = "resent_from";

/// Why a message is sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResendKind {
    /// With the same content. The new message keeps a `deliver_at` that the original did not reach. Its
    /// metadata names the original.
    Unchanged,
    /// With content that a person corrects first.
    Corrected,
}

/// Why a message cannot be sent again.
#[derive(Debug, thiserror::Error)]
pub enum ResendError {
    /// Its saga would not know the new message.
    #[error("the message belongs to a saga, which alone can send it again: see `message-hub sagas get {0}`")]
    Saga(SagaId),
    /// It was held, and is not known to have been released.
    #[error(
        "the hub has no record that its sender or its transaction released the message, so its target must not get it"
    )]
    Unreleased,
    /// Its content is gone.
    #[error("the content of the message was erased, so it cannot be sent again")]
    Erased,
    /// Its metadata is not a JSON object.
    #[error(transparent)]
    Metadata(#[from] serde_json::Error),
}

impl MessageView<'_> {
    /// The request that sends this message again, as a new one. If the node has hidden the contents, the
    /// request has neither the original's content nor its metadata.
    ///
    /// # Errors
    /// See [`ResendError`].
    pub fn to_input(&self, kind: ResendKind) -> Result<MessageInput, ResendError> {
        // No `..` in this function: whoever adds a field must decide whether a new message takes it over.
        let Self {
            id,
            sender_service,
            target_service,
            message_type,
            content,
            metadata,
            contents_hidden,
            erased_at,
            priority,
            max_retries,
            ordering_key,
            tenant,
            keep_reply,
            saga,
            deliver_at,
            processed_at,
            error_message,
            // A copy of a publication is sent again to its subscriber alone. Only the hub can set these: see
            // `?resends`.
            topic: _,
            publication_id: _,
            schedule: _,
            // Whoever names a single message wants it delivered, even late.
            expires_at: _,
            // These say what became of the original.
            status: _,
            retry_count: _,
            created_at: _,

            retry_at: _,
            held_back_by: _,
            waiting_for: _,
            reason: _,
            dead_at: _,
            target_reason: _,
            trace_id: _,
            attempts: _,
            reply: _,
            copies: _,
        } = self;
        if erased_at.is_some() {
            return Err(ResendError::Erased);
        }
        if let Some(saga) = saga {
            return Err(ResendError::Saga(saga.id));
        }
        if hold::is_unreleased(error_message.as_deref()) {
            return Err(ResendError::Unreleased);
        }
        let content = (!contents_hidden).then(|| content.get().into());
        let metadata = metadata.as_deref().filter(|_| !contents_hidden);
        let metadata = match kind {
            ResendKind::Unchanged => Some(with_origin(metadata, *id)?),
            ResendKind::Corrected => metadata.map(|metadata| metadata.get().into()),
        };
        Ok(MessageInput {
            sender_service: Some(sender_service.to_string()),
            target_service: Some(target_service.to_string()),
            message_type: Some(message_type.to_string()),
            content,
            metadata,
            priority: Some(i64::from(*priority)),
            max_retries: max_retries.map(i64::from),
            delay_seconds: None,
            deliver_at: deliver_at
                .filter(|due| processed_at.is_some_and(|ended| ended < *due))
                .map(|due| due.to_string()),
            ttl_seconds: None,
            expires_at: None,
            idempotency_key: None,
            transaction_id: None,
            check: None,
            check_after_seconds: None,
            topic: None,
            ordering_key: ordering_key.as_deref().map(str::to_owned),
            keep_reply: keep_reply.then_some(true),
            tenant: tenant.as_deref().map(str::to_owned),
        })
    }
}

/// Adds [`RESENT_FROM`] to the metadata. The other values keep their text.
fn with_origin(metadata: Option<&RawValue>, origin: MessageId) -> Result<Arc<str>, serde_json::Error> {
    let origin = to_raw_value(&origin)?;
    let mut entries: BTreeMap<String, &RawValue> = match metadata {
        Some(metadata) => serde_json::from_str(metadata.get())?,
        None => BTreeMap::new(),
    };
    entries.insert(RESENT_FROM.to_owned(), &origin);
    Ok(serde_json::to_string(&entries)?.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::view::tests::DEAD_LETTER;

    const HEAD: &str =
        r#""sender_service":"shop","target_service":"stock","message_type":"order \"placed\"""#;
    const CONTENT: &str = r#""content":{"z": 1.0,"a":12345678901234567890123}"#;

    fn body(original: &MessageView<'_>, kind: ResendKind) -> String {
        serde_json::to_string(&original.to_input(kind).unwrap()).unwrap()
    }

    #[test]
    fn a_resent_message_keeps_its_text_and_names_the_original() {
        let original: MessageView<'_> = serde_json::from_str(DEAD_LETTER).unwrap();
        let metadata = format!(r#"{{"correlation_id":"c","resent_from":"{}","z":1e400}}"#, original.id);
        assert_eq!(
            body(&original, ResendKind::Unchanged),
            format!(r#"{{{HEAD},{CONTENT},"metadata":{metadata},"priority":7,"max_retries":3}}"#)
        );
    }

    #[test]
    fn a_correction_takes_over_only_what_the_node_has_shown() {
        let mut original: MessageView<'_> = serde_json::from_str(DEAD_LETTER).unwrap();
        assert_eq!(
            body(&original, ResendKind::Corrected),
            format!(
                r#"{{{HEAD},{CONTENT},"metadata":{{"z": 1e400,"correlation_id":"c"}},"priority":7,"max_retries":3}}"#
            )
        );
        original.contents_hidden = true;
        assert_eq!(
            body(&original, ResendKind::Corrected),
            format!(r#"{{{HEAD},"priority":7,"max_retries":3}}"#)
        );
    }
}
