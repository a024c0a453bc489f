//! A row that starts a saga, and the request for it.

use hub_types::message_input::MessageContext;
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use message_hub_client::{Call, Client, Error, segment};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::entry::{DefaultSender, Refusal, parse_object, with_sender};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SagaRow<'a> {
    #[serde(borrow)]
    saga: &'a RawValue,
    idempotency_key: Option<String>,
}

/// A request to `POST /sagas`, which is the same in each round.
#[derive(Clone, Debug)]
pub(super) struct SagaStart {
    pub(super) idempotency_key: String,
    call: Call,
    headers: HeaderMap,
}

impl SagaStart {
    pub(super) fn parse(
        text: &str,
        context: &MessageContext,
        sender: DefaultSender<'_>,
    ) -> Result<Self, Refusal> {
        let row: SagaRow<'_> =
            serde_json::from_str(text).map_err(|error| format!("the row of a saga is not valid: {error}"))?;
        let fields = parse_object(row.saga.get(), "`saga`")?;

        let key = row.idempotency_key.or_else(|| context.idempotency_key.clone()).unwrap_or_default();
        if key.is_empty() || !key.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return Err("the idempotency key of a saga must have 1 to 255 printable ASCII characters"
                .to_owned()
                .into());
        }

        // In quotes, a key keeps its spaces and its own quotes.
        let quoted = json!(key).to_string();
        let call =
            Call::post("/api/v1/sagas").json(with_sender(row.saga.get(), &fields, sender)?).key(Some(quoted));
        Ok(Self { idempotency_key: key, call, headers: trace_headers(context) })
    }

    /// Asks each node at most once. A refused row has its own backoff, and must not hold up the others.
    pub(super) async fn send(&self, client: &Client) -> Result<(), Error> {
        client.one_round().with_headers(self.headers.clone()).send(self.call.clone()).await.map(drop)
    }
}

/// As for a message, a damaged trace is left out.
fn trace_headers(context: &MessageContext) -> HeaderMap {
    let correlation_id = context.correlation_id.as_deref().map(segment);

    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("traceparent", &context.traceparent),
        ("tracestate", &context.tracestate),
        ("hub-correlation-id", &correlation_id),
    ] {
        if let Some(Ok(value)) = value.as_deref().map(HeaderValue::from_str) {
            headers.insert(name, value);
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<SagaStart, Refusal> {
        let context = MessageContext {
            idempotency_key: Some("row".to_owned()),
            correlation_id: Some("order ä".to_owned()),
            ..MessageContext::default()
        };
        SagaStart::parse(text, &context, DefaultSender::Named(&"shop".parse().unwrap()))
    }

    #[test]
    fn a_saga_gets_the_sender_and_the_key_and_correlation_id_of_its_row() {
        let SagaStart { call, headers, .. } = parse(r#"{"saga": {"steps": [1.0]}}"#).unwrap();

        assert_eq!(call.body.unwrap(), r#"{"sender_service":"shop","steps": [1.0]}"#);
        assert_eq!(call.idempotency_key.unwrap(), r#""row""#);
        assert_eq!(headers["hub-correlation-id"], "order%20%C3%A4");
    }

    #[test]
    fn a_key_beside_the_saga_replaces_that_of_the_row() {
        let start = parse(r#"{"saga": {}, "idempotency_key": "order-7"}"#).unwrap();

        assert_eq!(start.call.idempotency_key.unwrap(), r#""order-7""#);
    }

    #[test]
    fn a_row_that_cannot_become_a_request_is_refused_with_the_cause() {
        for (text, cause) in [
            (r#"{"saga": []}"#, "not a JSON object"),
            (r#"{"saga": {}, "ordering_key": "7"}"#, "unknown field `ordering_key`"),
            (r#"{"saga": {}, "idempotency_key": "a\nb"}"#, "ASCII"),
        ] {
            assert!(parse(text).unwrap_err().reason.contains(cause), "{text}");
        }
    }
}
