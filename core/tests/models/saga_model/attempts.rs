//! The attempts of a message, and the record that the store would show for them.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use hub_core::delivery::{AttemptResult, Outcome, RetryPolicy, TargetResponse};
use hub_core::id::NodeId;
use hub_core::message::{Attempt, DeadReason, Message, Record, Status};
use hub_core::saga::Observation;
use hub_core::time::Timestamp;
use serde_json::json;
use uuid::Uuid;

static ENVELOPE: LazyLock<Message> = LazyLock::new(|| {
    let fields = json!({
        "id": Uuid::nil(),
        "sender": "a",
        "target": "b",
        "message_type": "t",
        "content": "1",
        "priority": 4,
        "created_at": Timestamp::EPOCH,
    });
    serde_json::from_str(&fields.to_string()).unwrap()
});

/// A response, with the retry rules of its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Response {
    Done,
    Rejection,
    /// A 422 with `retry_on: [422]`. The participant stores nothing, and may say yes later.
    RetriedRejection,
    /// A 400 from a proxy or a framework, which does not know the participant's table.
    BadRequest,
    /// A 504 with `never_on: [504]`. The call may still arrive.
    GatewayTimeout,
    /// The participant was removed, and a topic with its name has published the message.
    FanOut,
}

impl Response {
    const fn http_status(self) -> u16 {
        match self {
            Self::Done | Self::FanOut => 200,
            Self::Rejection | Self::RetriedRejection => 422,
            Self::BadRequest => 400,
            Self::GatewayTimeout => 504,
        }
    }

    fn result(self) -> AttemptResult {
        let retry_on = if self == Self::RetriedRejection { vec![422] } else { Vec::new() };
        let policy = RetryPolicy { retry_on, never_on: vec![504], ..RetryPolicy::default() };
        let response = TargetResponse::Http { status: self.http_status(), retry_after: None };
        AttemptResult::from_response(&response, &policy, 0, 1, Timestamp::EPOCH, |_| 0)
    }

    fn attempt(self) -> Attempt {
        Attempt {
            number: 1,
            node: NodeId(1),
            instance: None,
            started_at: Timestamp::EPOCH,
            duration_ms: 0,
            outcome: self.result().attempt,
            http_status: Some(self.http_status()),
            error_class: None,
            response: (self == Self::FanOut).then(|| r#"{"subscribers":[]}"#.into()),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Attempts {
    earlier: BTreeSet<Response>,
    pub(super) last: Option<Response>,
    pub(super) has_unanswered: bool,
    pub(super) dead_reason: Option<DeadReason>,
}

impl Attempts {
    /// Returns the new status of the message.
    pub(super) fn record(&mut self, response: Response) -> Status {
        self.earlier.extend(self.last.replace(response));
        match response.result().outcome {
            Outcome::Delivered => {
                // What came before no longer matters, and would only add states.
                *self = Self { last: Some(response), ..Self::default() };
                Status::Delivered
            }
            Outcome::DeadLetter(reason) => {
                self.dead_reason = Some(reason);
                Status::DeadLetter
            }
            _ => Status::Pending,
        }
    }

    pub(super) fn observe(&self, status: Status) -> Observation {
        let record = Record {
            message: ENVELOPE.clone(),
            status,
            retry_count: 0,
            processed_at: None,
            error_message: None,
            dead_reason: self.dead_reason.map(|reason| reason.into_str().into()),
            deliver_at: None,
            retry_at: None,
            holder: None,
            attempts: self.earlier.iter().chain(&self.last).map(|response| response.attempt()).collect(),
        };

        let observation = Observation::new(&record, self.has_unanswered);
        Observation { report: observation.report.outcome.into(), ..observation }
    }
}
