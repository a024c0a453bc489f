//! A row that starts, signals or aborts a saga: the request for it, and what the response means for the row.

use std::time::Duration;

use hub_core::error::{Code, code};
use hub_core::id::{SagaId, ServiceName};
use hub_core::time::Timestamp;
use hub_types::enums::SagaStatus;
use hub_types::message::MessageContext;
use hub_types::saga::SagaView;
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use message_hub_client::{Answer, Call, Client, Error, Problem, segment};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::entry::{CORRECT_OR_DELETE, DefaultSender, Fields, Refusal, RowSource, parse_object, with_sender};

/// A row with one of these fields is about a saga.
pub(crate) const SAGA_FIELDS: [&str; 3] = ["saga", "saga_signal", "saga_abort"];

/// A start that is written this soon after its saga has begun is no reaction to that saga's end.
const DOUBLE_CLICK: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SagaRow<'a> {
    #[serde(borrow)]
    saga: Option<&'a RawValue>,
    #[serde(borrow)]
    saga_signal: Option<&'a RawValue>,
    #[serde(borrow)]
    saga_abort: Option<&'a RawValue>,
    key: Option<String>,
    saga_id: Option<SagaId>,
    idempotency_key: Option<String>,
}

/// A request about a saga, which is the same in each round.
#[derive(Clone, Debug)]
pub(crate) struct SagaRequest {
    pub(crate) idempotency_key: String,
    call: Call,
    headers: HeaderMap,
    intent: Intent,
}

/// What a row asks for, as far as that decides whether it may be deleted without an effect.
#[derive(Clone, Debug)]
enum Intent {
    Start {
        /// Whether its idempotency key may be meant as the saga's name.
        may_repeat_name: bool,
        written_at: Option<Timestamp>,
    },
    /// A signal that lets the saga go on. It may confirm work, such as a payment.
    Confirm {
        /// Whether the SDK has locked the step's record in this database. A compensation that uses the same
        /// database then sees what the signal's transaction has written.
        is_recorded: bool,
        /// The service of the table, unless that is the token's.
        service: Option<ServiceName>,
    },
    Reject,
    Abort,
}

/// What becomes of a row after the hub's response.
#[derive(Debug)]
pub(crate) enum SagaOutcome {
    Accepted,
    /// The row has had no effect, and needs no operator.
    Ignored(Ignored),
    /// Nobody has acted on what the row carries, and a retry would not change that.
    Unhandled {
        cause: String,
        cure: &'static str,
    },
    /// Like a message that is refused.
    Refused(Box<Problem>),
}

/// Why a row is done without an effect.
#[derive(Clone, Debug)]
pub(crate) struct Ignored {
    /// One of [`IGNORED_REASONS`].
    pub(crate) reason: &'static str,
    pub(crate) detail: String,
}

/// The values of the label `reason`.
pub(crate) const IGNORED_REASONS: [&str; 5] =
    [KEY_HELD, COMPENSATED_REPEAT, LATE_SIGNAL, OTHER_SIGNAL, LATE_ABORT];
const KEY_HELD: &str = "key_held";
const COMPENSATED_REPEAT: &str = "compensated_repeat";
const LATE_SIGNAL: &str = "late_signal";
const OTHER_SIGNAL: &str = "other_signal";
const LATE_ABORT: &str = "late_abort";

impl SagaRequest {
    pub(crate) fn parse(
        text: &str,
        context: &MessageContext,
        source: RowSource<'_>,
    ) -> Result<Self, Refusal> {
        let sender = source.sender;
        let row: SagaRow<'_> =
            serde_json::from_str(text).map_err(|error| format!("the row of a saga is not valid: {error}"))?;

        let call = match (row.saga, row.saga_signal, row.saga_abort) {
            (Some(saga), None, None) => row.start(saga, sender)?,
            (None, Some(signal), None) => row.operation("signal", signal, sender)?,
            (None, None, Some(abort)) => row.operation("abort", abort, sender)?,
            _ => {
                return Err("the row needs exactly one of `saga`, `saga_signal` and `saga_abort`"
                    .to_owned()
                    .into());
            }
        };
        let intent = row.intent(context, source);

        let key = row.idempotency_key.or_else(|| context.idempotency_key.clone()).unwrap_or_default();
        if key.is_empty() || !key.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return Err("the idempotency key of a saga must have 1 to 255 printable ASCII characters"
                .to_owned()
                .into());
        }

        // In quotes, a key keeps its spaces and its own quotes.
        let call = call.key(Some(json!(key).to_string()));
        Ok(Self { idempotency_key: key, call, headers: trace_headers(context), intent })
    }

    /// Asks each node at most once. A refused row has its own backoff, and must not hold up the others.
    ///
    /// # Errors
    /// The failure is not the row's fault.
    pub(crate) async fn send(&self, client: &Client) -> Result<SagaOutcome, Error> {
        match client.one_round().with_headers(self.headers.clone()).send(self.call.clone()).await {
            Ok(response) => self.after_success(&response),
            // This includes a 403: a token without the scope for sagas still sends messages.
            Err(Error::Refused(problem)) if problem.status != 401 && problem.status < 500 => {
                Ok(self.after_refusal(*problem))
            }
            Err(error) => Err(error),
        }
    }

    fn after_success(&self, response: &Answer) -> Result<SagaOutcome, Error> {
        let Intent::Start { may_repeat_name: true, written_at } = self.intent else {
            return Ok(SagaOutcome::Accepted);
        };
        if response.header("idempotent-replayed").is_none() {
            return Ok(SagaOutcome::Accepted);
        }
        let SagaView { id, status, created_at, .. } = response.json()?;
        if status.parse() != Ok(SagaStatus::Compensated) {
            return Ok(SagaOutcome::Accepted);
        }

        let cause =
            format!("its idempotency key is that of the compensated saga {id}, so it starts no other");
        Ok(if written_at.is_some_and(|at| at <= created_at.plus(DOUBLE_CLICK)) {
            SagaOutcome::Ignored(Ignored { reason: COMPENSATED_REPEAT, detail: cause })
        } else {
            let cure = "delete it, or for a new attempt name the saga with `key` alone and set retry_at";
            SagaOutcome::Unhandled { cause, cure }
        })
    }

    fn after_refusal(&self, problem: Problem) -> SagaOutcome {
        let is = |code: Code| problem.code == code.to_string();

        let saga = problem.saga_id.filter(|_| !is(code::SAGA_KEY_HELD));
        let saga = saga.map(|id| format!(" (saga {id})")).unwrap_or_default();
        let detail = format!("{}{saga}", problem.detail.as_deref().unwrap_or(&problem.title));
        let ignored = |reason| SagaOutcome::Ignored(Ignored { reason, detail: detail.clone() });
        let unhandled = |cure| SagaOutcome::Unhandled { cause: format!("{}: {detail}", problem.code), cure };

        match &self.intent {
            Intent::Start { .. } if is(code::SAGA_KEY_HELD) && !problem.saga_compensating => {
                if problem.saga_equal {
                    ignored(KEY_HELD)
                } else {
                    unhandled(
                        "it differs from that saga, so delete it, or give it another key and set retry_at",
                    )
                }
            }
            Intent::Confirm { is_recorded: true, service }
                if is(code::SIGNAL_LATE)
                    && let Some(target) = problem.compensated_by.as_deref()
                    && service.as_ref().is_none_or(|own| own.as_str() == target) =>
            {
                ignored(LATE_SIGNAL)
            }
            Intent::Confirm { .. } if is(code::SIGNAL_LATE) || is(code::SIGNAL_CONFLICT) => {
                unhandled("make sure that what it confirms, such as a payment, is undone, and then delete it")
            }
            Intent::Reject if is(code::SIGNAL_LATE) => ignored(LATE_SIGNAL),
            Intent::Reject if is(code::SIGNAL_CONFLICT) => {
                match problem.saga_status.as_deref().map(str::parse) {
                    Some(Ok(SagaStatus::Compensating | SagaStatus::Compensated)) => ignored(OTHER_SIGNAL),
                    _ => unhandled(
                        "abort the saga or undo its work if the rejection holds, and then delete it",
                    ),
                }
            }
            // A conflict that names a message passes with the end of that message's attempt.
            Intent::Abort if is(code::SAGA_CONFLICT) && problem.message_id.is_none() => ignored(LATE_ABORT),
            Intent::Confirm { .. } if is(code::NO_SAGA) => unhandled(
                "for the saga of another service, give its id or its `sender_service`, and set retry_at; \
                 before you delete the row, undo what it confirms, such as a payment",
            ),
            _ if is(code::NO_SAGA) || problem.errors.iter().any(|field| field.pointer == "/step") => {
                SagaOutcome::Unhandled { cause: problem.to_string(), cure: CORRECT_OR_DELETE }
            }
            _ => SagaOutcome::Refused(Box::new(problem)),
        }
    }
}

impl SagaRow<'_> {
    fn intent(&self, context: &MessageContext, source: RowSource<'_>) -> Intent {
        #[derive(Deserialize)]
        struct Signal {
            reject: Option<String>,
        }
        let rejects = |signal: &RawValue| {
            serde_json::from_str::<Signal>(signal.get()).is_ok_and(|signal| signal.reject.is_some())
        };

        match (self.saga, self.saga_signal) {
            (Some(_), _) => Intent::Start {
                may_repeat_name: self.key.is_none() || self.idempotency_key.is_some(),
                written_at: context.written_at,
            },
            (None, Some(signal)) if rejects(signal) => Intent::Reject,
            (None, Some(_)) => Intent::Confirm {
                is_recorded: self.saga_id.is_some() && source.has_step_records,
                service: if let DefaultSender::Named(own) = source.sender { Some(own.clone()) } else { None },
            },
            (None, None) => Intent::Abort,
        }
    }

    fn start(&self, saga: &RawValue, sender: DefaultSender<'_>) -> Result<Call, Refusal> {
        if self.saga_id.is_some() {
            return Err("`saga_id` is only for a signal or an abort: the hub chooses the id"
                .to_owned()
                .into());
        }
        Ok(Call::post("/api/v1/sagas").json(self.body_with_key("`saga`", saga, sender)?))
    }

    /// `name` is the last segment of the path.
    fn operation(&self, name: &str, body: &RawValue, sender: DefaultSender<'_>) -> Result<Call, Refusal> {
        let field = format!("`saga_{name}`");
        let Some(id) = self.saga_id else {
            if self.key.is_none() {
                return Err(format!("{field} needs `key` or `saga_id` beside it").into());
            }
            return Ok(
                Call::post(format!("/api/v1/sagas/{name}")).json(self.body_with_key(&field, body, sender)?)
            );
        };

        // The id needs no sender, and an abort by id takes no body.
        let mut fields = parse_object(body.get(), &field)?;
        fields.remove("sender_service");
        let call = Call::post(format!("/api/v1/sagas/{id}/{name}"));
        Ok(if fields.is_empty() { call } else { call.json(to_json(&fields)?) })
    }

    /// The object in `field`, with the row's key and its sender.
    fn body_with_key(
        &self,
        field: &str,
        body: &RawValue,
        sender: DefaultSender<'_>,
    ) -> Result<String, Refusal> {
        let mut fields = parse_object(body.get(), field)?;
        if fields.contains_key("key") {
            return Err(format!("`key` must stand beside {field}, where it orders the row").into());
        }

        // Without a key, the text stays as it is, so that the hub recognises what an older relay has sent.
        let Some(key) = &self.key else { return with_sender(body.get(), &fields, sender) };
        let key = serde_json::value::to_raw_value(key).map_err(|error| error.to_string())?;
        fields.insert("key".to_owned(), &key);
        with_sender(&to_json(&fields)?, &fields, sender)
    }
}

/// The values keep their text.
fn to_json(fields: &Fields<'_>) -> Result<String, String> {
    serde_json::to_string(fields).map_err(|error| error.to_string())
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

    fn parse(text: &str) -> Result<SagaRequest, Refusal> {
        let context = MessageContext {
            idempotency_key: Some("row".to_owned()),
            correlation_id: Some("order ä".to_owned()),
            ..MessageContext::default()
        };
        SagaRequest::parse(text, &context, RowSource::of(DefaultSender::Named(&"shop".parse().unwrap())))
    }

    #[test]
    fn a_saga_gets_the_sender_and_the_key_and_correlation_id_of_its_row() {
        let SagaRequest { call, headers, .. } = parse(r#"{"saga": {"steps": [1.0]}}"#).unwrap();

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
    fn a_row_goes_to_the_saga_with_its_id_or_else_to_that_with_its_key() {
        let id = "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10";

        for (row, path, body) in [
            (
                r#"{"saga": {"steps": [1.0]}, "key": "7"}"#,
                "",
                r#"{"sender_service":"shop","key":"7","steps":[1.0]}"#,
            ),
            (r#"{"saga_abort": {}, "key": "7"}"#, "/abort", r#"{"sender_service":"shop","key":"7"}"#),
            (
                r#"{"saga_signal": {"sender_service": "web"}, "key": "7"}"#,
                "/signal",
                r#"{"key":"7","sender_service":"web"}"#,
            ),
            (
                r#"{"saga_signal": {"value": 1.0}, "key": "7", "saga_id": "ID"}"#,
                "/ID/signal",
                r#"{"value":1.0}"#,
            ),
            (r#"{"saga_abort": {"sender_service": "web"}, "saga_id": "ID"}"#, "/ID/abort", ""),
        ] {
            let call = parse(&row.replace("ID", id)).unwrap().call;

            assert_eq!(call.path, format!("/api/v1/sagas{path}").replace("ID", id));
            assert_eq!(call.body.unwrap_or_default(), body);
        }
    }

    #[test]
    fn a_row_without_an_effect_is_deleted_only_if_somebody_has_acted_on_it() {
        const START: &str = r#"{"saga": {}, "key": "7"}"#;
        const BY_KEY: &str = r#"{"saga_signal": {"step": "pay"}, "key": "7"}"#;
        const BY_ID: &str =
            r#"{"saga_signal": {"step": "pay"}, "saga_id": "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10"}"#;
        const REJECT: &str = r#"{"saga_signal": {"step": "pay", "reject": "no"}, "key": "7"}"#;

        for (row, code, members, expected) in [
            (START, code::SAGA_KEY_HELD, json!({"saga_equal": true}), KEY_HELD),
            (START, code::SAGA_KEY_HELD, json!({}), "stays"),
            (START, code::SAGA_KEY_HELD, json!({"saga_equal": true, "saga_compensating": true}), "retried"),
            (BY_KEY, code::SIGNAL_LATE, json!({"compensated_by": "shop"}), "stays"),
            (BY_ID, code::SIGNAL_LATE, json!({"compensated_by": "shop"}), LATE_SIGNAL),
            (BY_ID, code::SIGNAL_LATE, json!({"compensated_by": "payments"}), "stays"),
            (BY_ID, code::SIGNAL_LATE, json!({}), "stays"),
            (BY_ID, code::SIGNAL_CONFLICT, json!({"saga_status": "compensated"}), "stays"),
            (REJECT, code::SIGNAL_LATE, json!({}), LATE_SIGNAL),
            (REJECT, code::SIGNAL_CONFLICT, json!({"saga_status": "compensated"}), OTHER_SIGNAL),
            (REJECT, code::SIGNAL_CONFLICT, json!({"saga_status": "completed"}), "stays"),
            (r#"{"saga_abort": {}, "key": "7"}"#, code::SAGA_CONFLICT, json!({}), LATE_ABORT),
        ] {
            let problem =
                Problem { code: code.to_string(), ..serde_json::from_value(members.clone()).unwrap() };
            let fate = match parse(row).unwrap().after_refusal(problem) {
                SagaOutcome::Ignored(ignored) => ignored.reason,
                SagaOutcome::Unhandled { .. } => "stays",
                SagaOutcome::Refused(_) => "retried",
                SagaOutcome::Accepted => "accepted",
            };

            assert_eq!(fate, expected, "{row} after {code} with {members}");
        }
    }

    #[test]
    fn a_row_that_cannot_become_a_request_is_refused_with_the_cause() {
        for (text, cause) in [
            (r#"{"saga": []}"#, "not a JSON object"),
            (r#"{"saga": {}, "ordering_key": "7"}"#, "unknown field `ordering_key`"),
            (r#"{"saga": {}, "idempotency_key": "a\nb"}"#, "ASCII"),
            (r#"{"saga": {"key": "7"}}"#, "must stand beside `saga`"),
            (r#"{"saga": {}, "saga_abort": {}}"#, "exactly one"),
            (r#"{"saga_signal": {"step": "pay"}}"#, "needs `key` or `saga_id`"),
        ] {
            assert!(parse(text).unwrap_err().reason.contains(cause), "{text}");
        }
    }
}
