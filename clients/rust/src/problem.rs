//! RFC 9457 problems as the hub sends them.

use std::fmt;

use serde::Deserialize;
use serde_json::Value;

/// One wrong field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct FieldProblem {
    /// JSON pointer to the field.
    #[serde(default)]
    pub pointer: String,
    /// What is wrong with it.
    #[serde(default)]
    pub detail: String,
}

/// What a participant voted on a transaction that was rolled back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct VoteProblem {
    /// Its branch.
    #[serde(default)]
    pub branch: String,
    /// The participant's reason for voting no.
    #[serde(default)]
    pub reason: Option<String>,
}

/// Why a node refused or failed a request.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct Problem {
    /// HTTP status.
    #[serde(default)]
    pub status: u16,
    /// `HUB-nnnn`; empty if the answer did not come from the hub.
    #[serde(default)]
    pub code: String,
    /// A short summary, the same for every occurrence.
    #[serde(default)]
    pub title: String,
    /// Details of this occurrence.
    #[serde(default)]
    pub detail: Option<String>,
    /// Identifies the request in the node's log.
    #[serde(default)]
    pub trace_id: Option<String>,
    /// How long to wait before a retry, in milliseconds.
    #[serde(default)]
    pub retry_after_ms: Option<u64>,
    /// Every wrong field.
    #[serde(default)]
    pub errors: Vec<FieldProblem>,
    /// The participants' votes, if they are the cause.
    #[serde(default)]
    pub votes: Vec<VoteProblem>,
    /// `unknown` if the write may have taken effect.
    #[serde(default)]
    pub outcome: Option<String>,
    /// The message that the problem is about.
    #[serde(default)]
    pub message_id: Option<String>,
    /// The state of that message, if it did not allow the change.
    #[serde(default)]
    pub message_status: Option<String>,
    /// The original body, for output as JSON.
    #[serde(skip)]
    pub raw: Option<Value>,
}

impl Problem {
    /// Parses a body. If it is not a problem document, the result shows the beginning of the body.
    #[must_use]
    pub fn parse(status: u16, body: &[u8]) -> Self {
        let raw: Option<Value> = serde_json::from_slice(body).ok();
        let parsed = raw.clone().and_then(|value| serde_json::from_value::<Self>(value).ok());
        // Other programs answer with JSON, too.
        let parsed = parsed.filter(|problem| !problem.code.is_empty() || !problem.title.is_empty());
        let mut problem = parsed.unwrap_or_else(|| Self {
            title: "the answer is not from the hub".to_owned(),
            detail: Some(String::from_utf8_lossy(body).chars().take(200).collect()),
            ..Self::default()
        });
        problem.status = status;
        problem.raw = raw;
        problem
    }

    /// Whether the outcome of a write is unknown. The hub says so itself, unless it failed at any step (500).
    /// A proxy in front of it does not know what a node did before the connection broke.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        let is_of_proxy = self.code.is_empty() && self.status >= 500;
        self.outcome.as_deref() == Some("unknown") || matches!(self.status, 500 | 504) || is_of_proxy
    }

    /// Whether the failure is temporary: another node may succeed.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        matches!(self.status, 502..=504) || self.code == IN_PROGRESS
    }
}

/// The first request with this key is still running.
const IN_PROGRESS: &str = "HUB-1205";

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.code.is_empty() {
            write!(f, "HTTP {}: {}", self.status, self.title)?;
        } else {
            write!(f, "{}: {}", self.code, self.title)?;
        }
        let detail = self.detail.as_deref().unwrap_or_default();
        if !detail.is_empty() {
            write!(f, ": {detail}")?;
        }
        // If only one field is wrong, the problem's detail already includes the error.
        let is_in_detail = |error: &FieldProblem| !error.detail.is_empty() && detail.ends_with(&error.detail);
        for error in self.errors.iter().filter(|error| !is_in_detail(error)) {
            let pointer = if error.pointer.is_empty() { "(whole body)" } else { &error.pointer };
            write!(f, "\n  {pointer}: {}", error.detail)?;
        }
        for VoteProblem { branch, reason } in &self.votes {
            if let Some(reason) = reason {
                write!(f, "\n  {branch}: {reason}")?;
            }
        }
        if let Some(id) = &self.message_id {
            write!(f, "\n  message: {id}")?;
        }
        if let Some(wait) = self.retry_after_ms {
            write!(f, "\n  try again after {} s", wait.div_ceil(1000))?;
        }
        // A node that is still starting sends an empty one.
        if let Some(trace) = self.trace_id.as_ref().filter(|trace| !trace.is_empty()) {
            write!(f, "\n  trace id: {trace}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_every_part() {
        let body =
            br#"{"type":"about:blank","title":"Some fields are not valid","status":422,"code":"HUB-1003",
            "trace_id":"ab","errors":[{"pointer":"/target_service","detail":"is missing"}],"x":1}"#;
        let problem = Problem::parse(422, body);
        assert_eq!(problem.code, "HUB-1003");
        assert_eq!(problem.errors[0].pointer, "/target_service");
        assert!(!problem.is_unknown());
        assert_eq!(
            problem.to_string(),
            "HUB-1003: Some fields are not valid\n  /target_service: is missing\n  trace id: ab"
        );
    }

    #[test]
    fn what_is_wrong_with_a_single_field_is_said_once() {
        let body =
            br#"{"title":"Address not allowed","code":"HUB-1304","detail":"/url: is a loopback address",
            "errors":[{"pointer":"/url","code":"HUB-1304","detail":"is a loopback address"}]}"#;
        let text = Problem::parse(422, body).to_string();
        assert_eq!(text, "HUB-1304: Address not allowed: /url: is a loopback address");
    }

    #[test]
    fn who_voted_no_says_why() {
        let body = br#"{"title":"Rolled back","votes":[{"branch":"a","vote":"prepared"},{"branch":"b","reason":"no money"}]}"#;
        assert_eq!(Problem::parse(409, body).to_string(), "HTTP 409: Rolled back\n  b: no money");
    }

    #[test]
    fn unknown_outcome_is_seen() {
        let body = br#"{"status":504,"code":"HUB-1402","title":"Outcome unknown","outcome":"unknown","message_id":"m"}"#;
        let problem = Problem::parse(504, body);
        assert!(problem.is_unknown() && problem.is_passing());
        assert!(problem.to_string().contains("message: m"));
    }

    #[test]
    fn a_strange_answer_is_shown() {
        let problem = Problem::parse(502, b"<html>bad gateway");
        assert_eq!(problem.to_string(), "HTTP 502: the answer is not from the hub: <html>bad gateway");
        assert!(problem.is_passing() && problem.is_unknown());
        assert_eq!(Problem::parse(500, b"[1]").status, 500);
        let other = Problem::parse(404, br#"{"detail":"Not Found"}"#).to_string();
        assert_eq!(other, r#"HTTP 404: the answer is not from the hub: {"detail":"Not Found"}"#);
    }

    #[test]
    fn a_fault_in_the_hub_may_follow_the_write() {
        assert!(Problem::parse(500, br#"{"title":"Internal error","code":"HUB-1010"}"#).is_unknown());
        assert!(!Problem::parse(503, br#"{"title":"Not ready","code":"HUB-1401"}"#).is_unknown());
    }
}
