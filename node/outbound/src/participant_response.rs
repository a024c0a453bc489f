//! The meaning of a participant's response, from its status, type and body. Participants are written in every
//! language, so a clear response is understood in any form, and an unclear one is never taken for a yes.

use std::fmt;

use hub_core::delivery::TransportError;
use hub_core::transaction::{BranchState, CallResult, MAX_TEXT_BYTES};
use serde::de::{Deserialize, Deserializer, Error, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{BodyEnd, MAX_DRAINED_BODY};

/// Interprets a response. An empty body, plain text and JSON without a state have no meaning: only the status
/// counts then.
pub(super) fn interpret(
    status: u16,
    content_type: Option<&str>,
    body: &[u8],
    body_end: BodyEnd,
) -> CallResult {
    let parsed = match body_end {
        BodyEnd::Complete => parse(content_type, &String::from_utf8_lossy(body)),
        BodyEnd::Truncated => ParsedBody::unrecognized(format!("more than {} KiB", MAX_DRAINED_BODY / 1024)),
        BodyEnd::Failed(TransportError::Timeout) => {
            ParsedBody::unrecognized("a body that did not end in time")
        }
        BodyEnd::Failed(_) => ParsedBody::unrecognized("a body that broke off"),
    };
    let is_indeterminate = match status {
        // It is still working, whatever else it says.
        202 => false,
        200..=299 => true,
        // Without the reason, it is unclear whether the participant refuses the transaction, or only a call
        // from a former leader.
        409 => body_end != BodyEnd::Complete,
        _ => false,
    };
    match parsed.unrecognized.filter(|_| is_indeterminate) {
        Some(unrecognized) => {
            let reason = parsed.reason.map_or_else(String::new, |reason| format!(": {reason}"));
            CallResult::Unclear { status, cause: truncate(&format!("{unrecognized}{reason}")).into() }
        }
        None => CallResult::Response {
            status,
            state: parsed.state,
            reason: parsed.reason.as_deref().map(|reason| truncate(reason).into()),
        },
    }
}

/// Cuts a text to the length that the hub keeps.
fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}

/// The contents of a body.
#[derive(Debug, Default)]
struct ParsedBody {
    state: Option<BranchState>,
    reason: Option<String>,
    /// The part of it that makes no sense.
    unrecognized: Option<String>,
}

impl ParsedBody {
    fn unrecognized(what: impl Into<String>) -> Self {
        Self { unrecognized: Some(what.into()), ..Self::default() }
    }

    /// Notes a field of a JSON object. Names, too, are compared without regard to case: some languages
    /// capitalise them.
    fn add_field(&mut self, name: &str, value: &RawValue) {
        let is = |expected: &str| name.eq_ignore_ascii_case(expected);
        let Some(text) = text_of(value) else { return };
        if is("reason") {
            self.reason = Some(text);
        } else if is("state") || is("vote") {
            let yes = is("vote") && text.eq_ignore_ascii_case("yes");
            let state = if yes { Some(BranchState::Prepared) } else { BranchState::from_name(&text) };
            match (state, self.state) {
                (None, _) => {
                    self.unrecognized =
                        Some(format!("the {} {:?}", name.to_ascii_lowercase(), truncate(&text)));
                }
                (Some(state), Some(other)) if state != other => {
                    self.unrecognized =
                        Some(format!("two states, {} and {}", other.into_str(), state.into_str()));
                }
                (state, _) => self.state = state,
            }
        }
    }
}

fn parse(content_type: Option<&str>, body: &str) -> ParsedBody {
    let text = body.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
    if text.starts_with('<') {
        return ParsedBody::unrecognized("a web page");
    }
    if text.starts_with(['{', '[', '"']) || (is_json_type(content_type) && !text.is_empty()) {
        return parse_json(text).unwrap_or_else(|_| ParsedBody::unrecognized("JSON that cannot be read"));
    }
    if text.contains(|c: char| c.is_control() && !c.is_whitespace()) {
        return ParsedBody::unrecognized("neither text nor JSON");
    }
    parse_word(text)
}

/// `application/json`, `application/problem+json` and the like.
fn is_json_type(content_type: Option<&str>) -> bool {
    let essence = content_type.and_then(|text| text.split(';').next()).unwrap_or_default();
    essence.trim_end().to_ascii_lowercase().ends_with("json")
}

fn parse_json(text: &str) -> serde_json::Result<ParsedBody> {
    Ok(match text.as_bytes().first() {
        Some(b'{') => serde_json::from_str(text)?,
        // PHP writes an empty object like this.
        Some(b'[') if serde_json::from_str::<Vec<IgnoredAny>>(text)?.is_empty() => ParsedBody::default(),
        Some(b'[') => ParsedBody::unrecognized("a list"),
        _ => text_of(serde_json::from_str(text)?).map_or_else(ParsedBody::default, |text| parse_word(&text)),
    })
}

/// Text has no meaning unless it is a single word that names a state or means no.
fn parse_word(text: &str) -> ParsedBody {
    if ["no", "false"].iter().any(|no| text.eq_ignore_ascii_case(no)) {
        return ParsedBody::unrecognized(format!("{text:?}"));
    }
    ParsedBody { state: BranchState::from_name(text), ..ParsedBody::default() }
}

/// The text of a string, or another value as it was written; `None` if there is none.
fn text_of(value: &RawValue) -> Option<String> {
    let text = match serde_json::from_str(value.get()) {
        Ok(LossyString(text)) => text.trim().to_owned(),
        Err(_) => value.get().to_owned(),
    };
    (!text.is_empty() && value.get() != "null").then_some(text)
}

/// A JSON string. Unpaired surrogates, which a `String` cannot hold, become replacement characters.
struct LossyString(String);

impl<'de> Deserialize<'de> for LossyString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;

        impl Visitor<'_> for Bytes {
            type Value = LossyString;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a string")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<LossyString, E> {
                Ok(LossyString(String::from_utf8_lossy(bytes).into_owned()))
            }
        }

        deserializer.deserialize_bytes(Bytes)
    }
}

impl<'de> Deserialize<'de> for ParsedBody {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields;

        impl<'de> Visitor<'de> for Fields {
            type Value = ParsedBody;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<ParsedBody, A::Error> {
                let mut parsed = ParsedBody::default();
                while let Some((LossyString(name), value)) = fields.next_entry::<LossyString, &RawValue>()? {
                    parsed.add_field(&name, value);
                }
                Ok(parsed)
            }
        }

        deserializer.deserialize_map(Fields)
    }
}

#[cfg(test)]
mod tests {
    use hub_core::transaction::{BranchEnd, Call, Phase2Result, PrepareResult, Vote};

    use super::*;

    const JSON: Option<&str> = Some("application/json; charset=utf-8");
    const HTML: Option<&str> = Some("text/html");

    /// What follows from it as a registered participant's response to `prepare`, and to `commit`.
    fn follows(response: &CallResult) -> (String, &'static str) {
        let vote = match response.to_prepare(true) {
            PrepareResult::Voted(Vote::Prepared) => "yes".to_owned(),
            PrepareResult::Voted(Vote::ReadOnly) => "reads".to_owned(),
            PrepareResult::Voted(Vote::No { reason }) => format!("no: {reason}"),
            PrepareResult::Working => "working".to_owned(),
            PrepareResult::Unknown => "again".to_owned(),
        };
        let told = match response.to_decision(Call::Commit) {
            Phase2Result::Ended(BranchEnd::Done) => "done",
            Phase2Result::Ended(BranchEnd::Heuristic { .. }) => "heuristic",
            Phase2Result::Ended(_) => "stuck",
            Phase2Result::Working => "working",
            Phase2Result::Ambiguous => "status?",
            Phase2Result::Unknown => "again",
        };
        (vote, told)
    }

    #[test]
    fn a_no_in_any_form_is_never_a_yes() {
        let broken = BodyEnd::Failed(TransportError::Broken);
        let late = BodyEnd::Failed(TransportError::Timeout);
        let whole = BodyEnd::Complete;
        let rolled_back = r#"no: answered with the state "aborted""#;
        let unreadable = "no: answered 200 with JSON that cannot be read";
        let page = "no: answered 200 with a web page";
        let long = format!(r#"{{"row":"{}","state":"aborted"}}"#, "x".repeat(2_000));
        for (status, content_type, body, body_end, vote, told) in [
            // Answers of participants of the first release.
            (200, None, "", whole, "yes", "done"),
            (204, None, "", whole, "yes", "done"),
            (200, JSON, " \r\n", whole, "yes", "done"),
            (200, None, "OK", whole, "yes", "done"),
            (200, HTML, "OK", whole, "yes", "done"),
            (200, JSON, r#""OK""#, whole, "yes", "done"),
            (200, JSON, "{}", whole, "yes", "done"),
            (200, JSON, "[]", whole, "yes", "done"),
            (200, JSON, "null", whole, "yes", "done"),
            (200, JSON, r#"{"ok":true,"reason":null,"state":null}"#, whole, "yes", "done"),
            // States.
            (200, JSON, r#"{"state":"prepared"}"#, whole, "yes", "again"),
            (200, None, r#"{"vote":"Prepared"}"#, whole, "yes", "again"),
            (200, None, r#"{"vote":"yes"}"#, whole, "yes", "again"),
            (200, JSON, r#"{"state":"read_only"}"#, whole, "reads", "done"),
            (200, JSON, r#"{"State":"READ-ONLY"}"#, whole, "reads", "done"),
            (200, JSON, r#"{"state":"working"}"#, whole, "working", "working"),
            (200, JSON, r#"{"state":"aborted"}"#, whole, rolled_back, "heuristic"),
            (200, JSON, &*long, whole, rolled_back, "heuristic"),
            (200, None, r#"{"state":"ABORTED"}"#, whole, rolled_back, "heuristic"),
            (200, None, r#"{"STATE":" aborted "}"#, whole, rolled_back, "heuristic"),
            (200, None, "\u{feff}{\"state\":\"aborted\"}", whole, rolled_back, "heuristic"),
            (200, None, "Aborted\n", whole, rolled_back, "heuristic"),
            (
                200,
                JSON,
                r#"{"state":"committed"}"#,
                whole,
                r#"no: answered with the state "committed""#,
                "done",
            ),
            (200, JSON, r#"{"vote":"no"}"#, whole, r#"no: answered 200 with the vote "no""#, "status?"),
            (200, JSON, r#"{"vote":false}"#, whole, r#"no: answered 200 with the vote "false""#, "status?"),
            (200, JSON, "false", whole, r#"no: answered 200 with "false""#, "status?"),
            (200, None, "no", whole, r#"no: answered 200 with "no""#, "status?"),
            // Reasons.
            (200, JSON, r#"{"state":"aborted","reason":17}"#, whole, "no: 17", "heuristic"),
            (
                200,
                JSON,
                r#"{"reason":{"code":17},"state":"aborted"}"#,
                whole,
                r#"no: {"code":17}"#,
                "heuristic",
            ),
            (
                200,
                JSON,
                r#"{"state":"aborted","reason":"a \ud800 b"}"#,
                whole,
                "no: a \u{fffd}\u{fffd}\u{fffd} b",
                "heuristic",
            ),
            (
                200,
                JSON,
                r#"{"vote":"no","reason":"poor"}"#,
                whole,
                r#"no: answered 200 with the vote "no": poor"#,
                "status?",
            ),
            (409, JSON, r#"{"reason":"poor"}"#, whole, "no: poor", "heuristic"),
            (409, JSON, r#"{"state":"refused","reason":"stale_epoch"}"#, whole, "again", "again"),
            // Doubled keys.
            (200, JSON, r#"{"state":"aborted","state":"aborted"}"#, whole, rolled_back, "heuristic"),
            (200, JSON, r#"{"state":"aborted","reason":"a","reason":"b"}"#, whole, "no: b", "heuristic"),
            (
                200,
                JSON,
                r#"{"state":"prepared","state":"aborted"}"#,
                whole,
                "no: answered 200 with two states, prepared and aborted",
                "status?",
            ),
            // Unreadable answers.
            (200, JSON, "OK", whole, unreadable, "status?"),
            (200, None, r#"{"state":"prepared""#, whole, unreadable, "status?"),
            (200, None, r#"{"state":"prepared"} {}"#, whole, unreadable, "status?"),
            (200, JSON, r#"[{"state":"prepared"}]"#, whole, "no: answered 200 with a list", "status?"),
            (200, HTML, "<!doctype html><p>Sign in", whole, page, "status?"),
            (200, JSON, "\n<html>", whole, page, "status?"),
            (200, None, "{\0\"\0s\0", whole, unreadable, "status?"),
            (
                200,
                None,
                "\u{1f}\u{8b}\u{8}\0",
                whole,
                "no: answered 200 with neither text nor JSON",
                "status?",
            ),
            // Partial answers.
            (200, None, "OK", BodyEnd::Truncated, "no: answered 200 with more than 64 KiB", "status?"),
            (200, JSON, "{}", broken, "no: answered 200 with a body that broke off", "status?"),
            (200, None, "", late, "no: answered 200 with a body that did not end in time", "status?"),
            (
                409,
                JSON,
                r#"{"reason":"stale"#,
                broken,
                "no: answered 409 with a body that broke off",
                "status?",
            ),
            // Answers whose status is enough.
            (202, HTML, "<html>", whole, "working", "working"),
            (503, HTML, "<html>", whole, "again", "again"),
            (503, None, "", broken, "again", "again"),
            (409, HTML, "<html>", whole, "no: answered 409", "heuristic"),
            (404, HTML, "<html>", BodyEnd::Truncated, "no: answered 404", "status?"),
        ] {
            let response = interpret(status, content_type, body.as_bytes(), body_end);
            assert_eq!(
                follows(&response),
                (vote.to_owned(), told),
                "{status} {content_type:?} {body:?} {body_end:?}"
            );
        }
    }

    #[test]
    fn no_part_of_a_no_is_a_yes() {
        let body =
            "\u{feff} {\"reason\":\"zu wenig Geld für ä\\ud800\", \"n\":[1,{}], \"state\":\"aborted\"}\r\n"
                .as_bytes();
        let begins = body.iter().position(|byte| *byte == b'{').unwrap();
        for end in begins + 1..=body.len() {
            let response = interpret(200, None, &body[..end], BodyEnd::Complete);
            assert!(
                matches!(response.to_prepare(true), PrepareResult::Voted(Vote::No { .. })),
                "{end}: {response:?}"
            );
        }
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        let long = "ä".repeat(20_000);
        for (status, body) in [
            (409, format!(r#"{{"reason":"x{long}"}}"#)),
            (200, format!(r#"{{"state":"{long}"}}"#)),
            (200, format!(r#"{{"state":"aborted","reason":["{long}"]}}"#)),
        ] {
            let response = interpret(status, JSON, body.as_bytes(), BodyEnd::Complete);
            let PrepareResult::Voted(Vote::No { reason }) = response.to_prepare(true) else {
                panic!("{response:?}")
            };
            assert!((MAX_TEXT_BYTES - 1..=MAX_TEXT_BYTES).contains(&reason.len()), "{reason}");
        }
    }
}
