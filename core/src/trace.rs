//! W3C trace context: which trace a message belongs to, as stored with the message and sent on.
//!
//! It is stored as one text: `traceparent`, followed by another `-` and the `tracestate`, if there is one.
//! Version 00 of `traceparent` ends with its flags, so a program that does not know `tracestate` reads the
//! first part and ignores the rest.

use std::collections::BTreeSet;
use std::sync::Arc;

/// Length of a `traceparent`: `00-<32 hex>-<16 hex>-<2 hex>`.
const TRACEPARENT_LEN: usize = 55;
/// A longer `tracestate` is left out. The standard requires support for at least this length.
const MAX_STATE_LEN: usize = 512;
/// Most entries of a `tracestate`.
const MAX_ENTRIES: usize = 32;
/// Longest key and longest value of an entry.
const MAX_PART_LEN: usize = 256;

/// A trace context whose parts were checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext<'a> {
    /// `traceparent`.
    pub parent: &'a str,
    /// `tracestate`, which tracing systems use among themselves.
    pub state: Option<&'a str>,
}

impl<'a> TraceContext<'a> {
    /// The context of these headers; `None` if the `traceparent` is not valid in version 00. An invalid
    /// `tracestate` is left out.
    #[must_use]
    pub fn from_headers(parent: &'a str, state: Option<&'a str>) -> Option<Self> {
        is_parent(parent).then(|| Self { parent, state: state.filter(|state| is_state(state)) })
    }

    /// Reads the output of [`Self::to_text`].
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        let (parent, rest) = text.split_at_checked(TRACEPARENT_LEN)?;
        Self::from_headers(parent, rest.strip_prefix('-'))
    }

    /// The single text that is stored with a message.
    #[must_use]
    pub fn to_text(self) -> Arc<str> {
        match self.state {
            Some(state) => format!("{}-{state}", self.parent).into(),
            None => self.parent.into(),
        }
    }

    /// The id of the trace: 32 hexadecimal digits.
    #[must_use]
    pub fn trace_id(&self) -> &'a str {
        self.parent.get(3..35).unwrap_or_default()
    }

    /// The id of the parent span of whatever follows: 16 hexadecimal digits.
    #[must_use]
    pub fn span_id(&self) -> &'a str {
        self.parent.get(36..52).unwrap_or_default()
    }

    /// The flags. The lowest bit says that the trace is sampled.
    #[must_use]
    pub fn flags(&self) -> u8 {
        self.parent.get(53..).and_then(|flags| u8::from_str_radix(flags, 16).ok()).unwrap_or_default()
    }
}

/// The text that is stored for the headers of a request; `None` if its `traceparent` is not valid. Later
/// versions than 00 begin with the same fields. They are stored as version 00, without what they add.
#[must_use]
pub fn from_request_headers(parent: &str, state: Option<&str>) -> Option<Arc<str>> {
    if let Some(context) = TraceContext::from_headers(parent, state) {
        return Some(context.to_text());
    }
    let (head, more) = parent.split_at_checked(TRACEPARENT_LEN)?;
    let (version, fields) = head.split_at_checked(2)?;
    let is_later = is_hex(version) && !matches!(version, "00" | "ff");
    if !is_later || !(more.is_empty() || more.starts_with('-')) {
        return None;
    }
    let parent = format!("00{fields}");
    let context = TraceContext::from_headers(&parent, state)?;
    // Of the flags, only the lowest is sure to mean the same in all versions.
    let flags = context.flags() & 1;
    let parent = format!("00-{}-{}-{flags:02x}", context.trace_id(), context.span_id());
    Some(TraceContext { parent: &parent, state: context.state }.to_text())
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Version 00: `00-<32 hex>-<16 hex>-<2 hex>`, ids not all zero.
fn is_parent(text: &str) -> bool {
    let mut parts = text.split('-');
    let id = |part: Option<&str>, len: usize| {
        part.is_some_and(|part| part.len() == len && is_hex(part) && part.bytes().any(|byte| byte != b'0'))
    };
    parts.next() == Some("00")
        && id(parts.next(), 32)
        && id(parts.next(), 16)
        && parts.next().is_some_and(|flags| flags.len() == 2 && is_hex(flags))
        && parts.next().is_none()
}

/// `key=value` entries, separated by commas. Some may be empty; no key may appear twice.
fn is_state(text: &str) -> bool {
    let entries =
        text.split(',').map(|entry| entry.trim_matches([' ', '\t'])).filter(|entry| !entry.is_empty());
    let mut keys = BTreeSet::new();
    let all = entries.clone().all(|entry| {
        entry.split_once('=').is_some_and(|(key, value)| is_key(key) && is_value(value) && keys.insert(key))
    });
    all && text.len() <= MAX_STATE_LEN && (1..=MAX_ENTRIES).contains(&entries.count())
}

fn is_key(key: &str) -> bool {
    let legal = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' | b'*' | b'/' | b'@');
    key.len() <= MAX_PART_LEN
        && key.starts_with(|first: char| first.is_ascii_lowercase() || first.is_ascii_digit())
        && key.bytes().all(legal)
}

fn is_value(value: &str) -> bool {
    (1..=MAX_PART_LEN).contains(&value.len())
        && value.bytes().all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b',' | b'='))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTEXT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_valid_traceparent_is_parsed_and_a_malformed_one_is_ignored() {
        let context = TraceContext::from_headers(CONTEXT, None).unwrap();
        assert_eq!(context.trace_id(), "4bf92f3577b34da6a3ce929d0e0e4736");
        assert_eq!((context.span_id(), context.flags()), ("00f067aa0ba902b7", 1));
        for bad in [
            "",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7",
            "01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-x",
        ] {
            assert_eq!(TraceContext::from_headers(bad, None), None, "{bad}");
        }
    }

    #[test]
    fn a_later_version_is_taken_for_the_part_that_all_versions_share() {
        let fields = &CONTEXT[2..];
        for (given, stored) in [
            (CONTEXT.to_owned(), CONTEXT.to_owned()),
            (format!("01{fields}"), CONTEXT.to_owned()),
            (format!("cc{fields}-what-the-future-brings"), CONTEXT.to_owned()),
            (format!("fe{}f7", &fields[..fields.len() - 2]), CONTEXT.to_owned()),
            (
                format!("01{}06", &fields[..fields.len() - 2]),
                format!("{}00", &CONTEXT[..TRACEPARENT_LEN - 2]),
            ),
        ] {
            assert_eq!(from_request_headers(&given, None).as_deref(), Some(&*stored), "{given}");
            assert_eq!(
                from_request_headers(&given, Some("a=1")).as_deref(),
                Some(&*format!("{stored}-a=1")),
                "{given}"
            );
        }
        for bad in ["ff", "0g", "AB", "é"].map(|version| format!("{version}{fields}")) {
            assert_eq!(from_request_headers(&bad, None), None, "{bad}");
        }
        for more in ["x", ".future", "0"] {
            assert_eq!(from_request_headers(&format!("01{fields}{more}"), None), None, "{more}");
        }
        assert_eq!(
            from_request_headers(&format!("{CONTEXT}-more"), None),
            None,
            "version 00 has nothing more"
        );
        assert_eq!(from_request_headers("01-4bf92f3577b34da6a3ce929d0e0e4736", None), None, "too short");
    }

    #[test]
    fn a_tracestate_is_passed_on_unchanged_or_dropped() {
        let entries = |count: usize| (0..count).map(|i| format!("k{i}=v")).collect::<Vec<_>>().join(",");
        let long = |length: usize| format!("a={},b={}", "x".repeat(250), "y".repeat(length - 255));
        for good in [
            "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE",
            "a@b=c d",
            " a=1 ,\t,b=2",
            &entries(32),
            &long(500),
            &long(512 - 1),
        ] {
            let text = TraceContext::from_headers(CONTEXT, Some(good)).unwrap().to_text();
            assert_eq!(&*text, format!("{CONTEXT}-{good}"));
            assert_eq!(
                TraceContext::parse(&text).unwrap(),
                TraceContext { parent: CONTEXT, state: Some(good) }
            );
            // Version 0.1.0 reads the first four parts.
            assert!(text.split('-').take(4).eq(CONTEXT.split('-')));
        }
        for bad in ["", ",", "a", "a=", "A=1", "a=1,a=2", "a=b=c", "a=ü", "a=\u{7}", &entries(33), &long(513)]
        {
            let context = TraceContext::from_headers(CONTEXT, Some(bad)).unwrap();
            assert_eq!((context.state, &*context.to_text()), (None, CONTEXT), "{bad}");
        }
    }

    #[test]
    fn a_malformed_stored_trace_context_is_ignored() {
        assert_eq!(TraceContext::parse(CONTEXT), TraceContext::from_headers(CONTEXT, None));
        for bad in ["", "00", &CONTEXT[1..], &"ü".repeat(40)] {
            assert_eq!(TraceContext::parse(bad), None, "{bad}");
        }
    }
}
