//! How a client reads a problem, and shows it.

use std::fmt;

use serde_json::Value;

use super::{BranchVote, FieldProblem, Problem};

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
        for BranchVote { branch, reason, .. } in &self.votes {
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

/// The text of a problem without its reference to `errors`, whose entries are in the lines below it.
pub fn strip_errors_hint(error: &str) -> String {
    error.replace("; see `errors`", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_loses_its_reference_to_the_field_errors() {
        let error = "HUB-1003: 2 fields are not valid; see `errors`\n  /a: is missing\n  /b: is missing";
        let message = "HUB-1003: 2 fields are not valid\n  /a: is missing\n  /b: is missing";
        assert_eq!(strip_errors_hint(error), message);
    }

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
        let body = br#"{"title":"Rolled back","votes":[{"branch":"a","service":"a","vote":"prepared"},
            {"branch":"b","service":"b","vote":"no","reason":"no money"}]}"#;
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
