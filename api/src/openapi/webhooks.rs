//! The calls that services get from the hub: their headers and bodies, and what each answer means.

use utoipa::openapi::path::{HttpMethod, OperationBuilder, ParameterBuilder, ParameterIn, Paths};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::schema::{ObjectBuilder, Type};
use utoipa::openapi::{Content, HeaderBuilder, PathItem, PathsBuilder, Ref, Required, ResponseBuilder};

/// The tag of these calls.
pub(super) const TAG: &str = "webhooks";

/// A header: its name, what it holds, an example, and whether it is always there.
type Header = (&'static str, &'static str, &'static str, bool);
/// A status code or a range, its meaning, and the schema of the body, if that counts.
type ResponseSpec = (&'static str, &'static str, Option<&'static str>);

const PARTICIPANT_RESPONSE: Option<&str> = Some("ParticipantAnswer");
const ID: &str = "01a32c73-f50e-772a-9309-a0ae352b5666";
const TRANSACTION: &str = "01a32c73-f50e-872a-9309-a0ae352b5666";
const KEY: &str = "01a32c73-f50e-872a-9309-a0ae352b5666:bank:prepare";

const AGENT: Header =
    ("User-Agent", "The hub and its version.", concat!("message-hub/", env!("CARGO_PKG_VERSION")), true);
const SIGNATURE: [Header; 2] = [
    (
        "webhook-timestamp",
        "When the call was signed, in seconds since 1970. Refuse calls that are older than five minutes.",
        "1797745094",
        true,
    ),
    (
        "webhook-signature",
        "`v1,` and the base64 of an HMAC-SHA256 over `{webhook-id}.{webhook-timestamp}.{body}`. The key is the base64 after \
         `whsec_` in the service's secret. While a secret is rotated, there are several signatures with spaces between them: one \
         that fits is enough.",
        "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
        true,
    ),
];
const TRACE: Header =
    ("traceparent", "The trace (W3C).", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", false);

const MESSAGE: &[Header] = &[
    (
        "Idempotency-Key",
        "Drop repeats by this: the message's `idempotency_key` if it has one, or else its id. In quotes if the service registered `delivery.idempotency_key: quoted`.",
        ID,
        true,
    ),
    ("webhook-id", "The message's id.", ID, true),
    SIGNATURE[0],
    SIGNATURE[1],
    ("Hub-Attempt", "The number of the attempt, from 1.", "1", true),
    ("Hub-Snoozes", "How often the message was snoozed, if it was. Only a snooze changes it.", "1", false),
    ("ce-id", "The message's id.", ID, true),
    ("ce-source", "The sending service.", "story", true),
    ("ce-type", "The type of the message, percent-encoded.", "character.created", true),
    ("ce-time", "When the hub accepted the message.", "2026-12-20T05:38:14.059Z", true),
    ("ce-specversion", "The version of CloudEvents.", "1.0", true),
    ("ce-target", "With `delivery.body: content`: your service.", "character", false),
    ("ce-attempt", "With `delivery.body: content`: the number of the attempt.", "1", false),
    (
        "ce-metadata",
        "With `delivery.body: content`: the metadata, as percent-encoded JSON.",
        "{%22region%22:%22eu%22}",
        false,
    ),
    ("ce-orderingkey", "With `delivery.body: content`: the ordering key, percent-encoded.", "ada", false),
    ("ce-tenant", "With `delivery.body: content`: the tenant, percent-encoded.", "acme", false),
    ("ce-topic", "With `delivery.body: content`: the topic of a publication.", "characters", false),
    ("ce-publicationid", "With `delivery.body: content`: the id of that publication.", ID, false),
    ("ce-schedule", "With `delivery.body: content`: the schedule that has sent it.", "nightly", false),
    (
        "ce-scheduledat",
        "With `delivery.body: content`: when that run was due.",
        "2027-01-01T02:30:00+01:00",
        false,
    ),
    (
        "Hub-Signature",
        "With `delivery.body: content`: like `webhook-signature`, with the `ce-*` headers in place of the body. Each is one line \
         `{name}:{value}\\n`, sorted by name.",
        "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
        false,
    ),
    TRACE,
    ("tracestate", "What tracing tools add to the trace.", "vendor=value", false),
    AGENT,
];

const PARTICIPANT: &[Header] = &[
    ("Hub-Tx-Id", "The transaction.", TRANSACTION, true),
    ("Hub-Tx-Branch", "Your part of the transaction.", "bank", true),
    ("Hub-Tx-Phase", "`prepare`, `commit`, `abort` or `status`.", "prepare", true),
    (
        "Hub-Tx-Epoch",
        "Rises with each new leader. Refuse a call with a lower epoch than you have seen: 409 `{\"reason\": \"stale_epoch\"}`.",
        "3",
        true,
    ),
    (
        "Hub-Tx-Deadline",
        "After this time, ask for the outcome yourself: `GET /api/v1/transactions/{id}/outcome`.",
        "2026-12-20T05:38:44.059Z",
        true,
    ),
    (
        "Hub-Tx-Decision-Index",
        "Where the decision is in the cluster's log. Only once there is one.",
        "4711",
        false,
    ),
    (
        "Idempotency-Key",
        "Transaction, branch and phase: the same when the call is repeated. In quotes if the service registered \
         `delivery.idempotency_key: quoted`.",
        KEY,
        true,
    ),
    ("webhook-id", "The same as `Idempotency-Key`, never in quotes.", KEY, true),
    SIGNATURE[0],
    SIGNATURE[1],
    TRACE,
    AGENT,
];

const HELD: &[Header] = &[("webhook-id", "The message's id.", ID, true), SIGNATURE[0], SIGNATURE[1], AGENT];

/// One of the calls.
struct Webhook {
    name: &'static str,
    method: HttpMethod,
    id: &'static str,
    summary: &'static str,
    description: &'static str,
    headers: &'static [Header],
    body: Option<&'static str>,
    responses: &'static [ResponseSpec],
}

/// All of them.
const ALL: [Webhook; 7] = [
    Webhook {
        name: "message",
        method: HttpMethod::Post,
        id: "receiveMessage",
        summary: "Receive a message",
        description: "`POST` to the instance's URL and `delivery.path` (`/messages`). Answer with any 2xx once you have stored the \
                    message or done the work, within 10 seconds (`delivery.timeout_ms`). A message can arrive twice: remember the \
                    ids that you have handled, and answer a repeat with 2xx. The status counts as soon as your headers have \
                    arrived; the first KiB of the body is shown with the attempt. Headers that the service registered \
                    (`delivery.headers`) come, too. With `delivery.body: content`, the body is only the `content`.",
        headers: MESSAGE,
        body: Some("DeliveredMessage"),
        responses: &[
            ("2XX", "Taken: the message is delivered.", None),
            (
                "202",
                "With the header `Hub-Defer: SECONDS` (1 to 43200): you hold a lease for that long, and end it with `ack` or \
                     `nack`. Without the header, the message is delivered.",
                None,
            ),
            (
                "400",
                "Refused: the message becomes a dead letter. So do 413, 415 and 422. List a code in `retry.retry_on` to get \
                     the message again. Add the header `Hub-Unreadable: type` if this release has no handler, or `content` if the \
                     content does not fit it: the hub then allows for a deploy, and never rejects the step of a saga.",
                None,
            ),
            (
                "401",
                "The signature is wrong: the message waits. It keeps its retries unless the service takes other messages.",
                None,
            ),
            (
                "410",
                "Gone: deliveries to the service are paused until it registers again or is resumed.",
                None,
            ),
            (
                "423",
                "Not now: only this message waits. With the header `Hub-Snooze: SECONDS` (1 to 43200), it uses no retry. With \
                     only `Retry-After`, it uses one.",
                None,
            ),
            (
                "429",
                "Too busy: another instance gets the message. If there is none, it waits for as long as `Retry-After` says, \
                     at most five minutes. 503 with `Retry-After` means the same.",
                None,
            ),
            (
                "default",
                "Not taken: the hub tries again, with growing pauses, until no retry is left (`retry.max_retries`). No answer \
                     in time means the same.",
                None,
            ),
        ],
    },
    Webhook {
        name: "prepare",
        method: HttpMethod::Post,
        id: "prepareBranch",
        summary: "Vote on a transaction",
        description: "`POST` to the instance's URL, `transactions.path` (`/transactions`) and `/prepare`. Check whether you can do \
                    the work, and store everything that you need for it. Answer within 5 seconds (the participant's `timeout_ms`). \
                    After a yes, never decide by yourself. Headers that the service registered (`delivery.headers`) come, too.",
        headers: PARTICIPANT,
        body: Some("ParticipantCall"),
        responses: &[
            (
                "2XX",
                "Yes, with the state `prepared`, or `read_only` if there is nothing to commit. Without a state, it is a no, unless the \
                 service has registered `transactions.path`.",
                PARTICIPANT_RESPONSE,
            ),
            ("202", "Still working: the hub asks for the `status` until the deadline.", None),
            (
                "409",
                "No, for the `reason` in the body. The transaction is rolled back.",
                PARTICIPANT_RESPONSE,
            ),
            (
                "5XX",
                "Not known: the hub asks again until the deadline. So it does after 408, 429 and no answer.",
                None,
            ),
            ("default", "No. The transaction is rolled back.", None),
        ],
    },
    Webhook {
        name: "commit",
        method: HttpMethod::Post,
        id: "commitBranch",
        summary: "Commit a transaction",
        description: "`POST` to the instance's URL, `transactions.path` and `/commit`. Do the work that you have prepared, in one \
                    local transaction, and answer then. The call is repeated until you answer, so a repeat must do nothing. \
                    Headers that the service registered (`delivery.headers`) come, too.",
        headers: PARTICIPANT,
        body: Some("ParticipantCall"),
        responses: &[
            ("2XX", "Done, with the state `committed`.", PARTICIPANT_RESPONSE),
            ("202", "Still working: the hub asks for the `status`.", None),
            ("404", "You do not know the transaction: the hub asks for the `status`.", None),
            (
                "409",
                "You have decided otherwise by yourself. This is recorded, and an operator has to settle it.",
                PARTICIPANT_RESPONSE,
            ),
            ("5XX", "Not done yet: the hub calls again. So it does after 408, 429 and no answer.", None),
            ("default", "An error that an operator has to settle. The hub goes on calling, slowly.", None),
        ],
    },
    Webhook {
        name: "abort",
        method: HttpMethod::Post,
        id: "abortBranch",
        summary: "Roll back a transaction",
        description: "`POST` to the instance's URL, `transactions.path` and `/abort`. Undo what you have prepared. The call may come \
                    before `prepare`: store the transaction as aborted, answer 200, and refuse a later `prepare` with 409. \
                    Headers that the service registered (`delivery.headers`) come, too.",
        headers: PARTICIPANT,
        body: Some("ParticipantCall"),
        responses: &[
            ("2XX", "Done, with the state `aborted`.", PARTICIPANT_RESPONSE),
            ("202", "Still working: the hub asks for the `status`.", None),
            ("404", "There is nothing to undo.", None),
            (
                "409",
                "You have committed by yourself. This is recorded, and an operator has to settle it.",
                PARTICIPANT_RESPONSE,
            ),
            ("5XX", "Not done yet: the hub calls again. So it does after 408, 429 and no answer.", None),
            ("default", "An error that an operator has to settle. The hub goes on calling, slowly.", None),
        ],
    },
    Webhook {
        name: "status",
        method: HttpMethod::Get,
        id: "getBranchStatus",
        summary: "Say what became of a transaction",
        description: "`GET` of the instance's URL, `transactions.path` and `/status`. The headers name the transaction and the branch. \
                    Headers that the service registered (`delivery.headers`) come, too.",
        headers: PARTICIPANT,
        body: None,
        responses: &[
            ("2XX", "Its state.", PARTICIPANT_RESPONSE),
            ("404", "You do not know the transaction.", None),
            ("default", "Not known: the hub calls again.", None),
        ],
    },
    Webhook {
        name: "held-message",
        method: HttpMethod::Get,
        id: "decideHeldMessage",
        summary: "Decide about a message that you hold",
        description: "`GET` of the sender's URL and the message's `check.path`, with the message's id as `message_id` in the query. \
                    It comes when you have sent a message with `hold=true`, and neither confirmed nor discarded it in time. \
                    Headers that the service registered (`delivery.headers`) come, too.",
        headers: HELD,
        body: None,
        responses: &[
            (
                "2XX",
                "With the state `committed`, the message is delivered; with `aborted`, it never is.",
                PARTICIPANT_RESPONSE,
            ),
            ("default", "Not decided: the message goes on waiting, and the hub asks again.", None),
        ],
    },
    Webhook {
        name: "health-check",
        method: HttpMethod::Get,
        id: "checkHealth",
        summary: "Say whether an instance is well",
        description: "`GET` of the instance's URL and `health_check.path` (`/health`), if the service registered a check of the kind \
                    `http`. Answer within 2 seconds (`health_check.timeout_s`). The headers of `health_check.headers` come, too, or \
                    else those of `delivery.headers`.",
        headers: &[AGENT],
        body: None,
        responses: &[
            ("2XX", "Passing: the instance gets messages.", None),
            ("429", "Warning: the instance is busy, but still gets messages.", None),
            (
                "default",
                "Critical, after `health_check.unhealthy` failures in a row: the instance gets no messages until it is well again.",
                None,
            ),
        ],
    },
];

/// All calls, as the document has them.
pub(super) fn paths() -> Paths {
    let paths = ALL.into_iter().fold(PathsBuilder::new(), |paths, webhook| {
        let name = webhook.name;
        let method = webhook.method.clone();
        paths.path(name, PathItem::new(method, webhook.operation()))
    });
    paths.build()
}

impl Webhook {
    fn operation(self) -> OperationBuilder {
        let mut operation = OperationBuilder::new()
            .tag(TAG)
            .operation_id(Some(self.id))
            .summary(Some(self.summary))
            .description(Some(self.description));
        if self.name == "held-message" {
            let id = ObjectBuilder::new().schema_type(Type::String);
            let parameter = ParameterBuilder::new().name("message_id").parameter_in(ParameterIn::Query);
            operation = operation.parameter(
                parameter.required(Required::True).description(Some("The message.")).schema(Some(id)),
            );
        }
        for (name, about, example, always) in self.headers {
            let header = ParameterBuilder::new()
                .name(*name)
                .parameter_in(ParameterIn::Header)
                .required(if *always { Required::True } else { Required::False })
                .description(Some(*about))
                .schema(Some(ObjectBuilder::new().schema_type(Type::String)))
                .example(Some((*example).into()));
            operation = operation.parameter(header);
        }
        if let Some(schema) = self.body {
            let content = Content::new(Some(Ref::from_schema_name(schema)));
            let body = RequestBodyBuilder::new().content("application/json", content);
            operation = operation.request_body(Some(body.required(Some(Required::True)).build()));
        }
        for (status, meaning, schema) in self.responses {
            let mut response = ResponseBuilder::new().description(*meaning);
            if let Some(schema) = schema {
                response =
                    response.content("application/json", Content::new(Some(Ref::from_schema_name(*schema))));
            }
            if *status == "429" && self.id == "receiveMessage" {
                let seconds = ObjectBuilder::new().schema_type(Type::String);
                let header =
                    HeaderBuilder::new().schema(Some(seconds)).description(Some("Seconds, or a date."));
                response = response.header("Retry-After", header.build());
            }
            operation = operation.response(*status, response);
        }
        operation
    }
}
