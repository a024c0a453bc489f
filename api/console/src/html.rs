//! Small elements that many pages have.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;

use crate::text::words;

#[derive(Template)]
#[template(ext = "html", source = r#"<span class="badge {{ tone }}">{{ text }}</span>"#)]
pub(crate) struct Badge {
    text: String,
    tone: &'static str,
}

impl HtmlSafe for Badge {}

/// `tone` is a class of the style sheet, or empty.
pub(crate) fn badge(text: impl Display, tone: &'static str) -> Badge {
    Badge { text: text.to_string(), tone }
}

/// The state of a message, a service, a circuit breaker or a transaction.
pub(crate) fn status(status: impl Display) -> Badge {
    let tone = match status.to_string().as_str() {
        "delivered" | "passing" | "closed" | "committed" => "good",
        "delivering" | "pending" | "held" | "running" => "busy",
        "retrying" | "warning" | "half_open" | "probe_due" | "forced_open" | "aborted" | "compensating" => {
            "warn"
        }
        "dead_letter" | "critical" | "open" | "stuck" => "bad",
        _ => "",
    };
    badge(words(status), tone)
}

/// The state of a saga, or of one of its steps.
pub(crate) fn saga_status(status: &str) -> Badge {
    let tone = match status {
        "completed" | "done" => "good",
        "running" | "waiting" => "busy",
        "compensating" | "compensated" => "warn",
        "rejected" | "failed" | "stuck" => "bad",
        _ => "",
    };
    badge(words(status), tone)
}

pub(crate) fn liveness(is_live: &bool) -> Badge {
    if *is_live { badge("up", "good") } else { badge("down", "bad") }
}

/// A text with a button that copies it.
#[derive(Template)]
#[template(path = "parts/copy.html")]
pub(crate) struct Copyable {
    label: &'static str,
    text: String,
}

impl HtmlSafe for Copyable {}

pub(crate) fn copy(label: &'static str, text: impl Display) -> Copyable {
    Copyable { label, text: text.to_string() }
}

/// The options of a `select`.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% for value in values -%}
        <option value="{{ value }}"{% if **value == *chosen %} selected{% endif %}>{{ self::words(value) }}</option>
    {%- endfor %}"#
)]
pub(crate) struct Options<'a> {
    values: &'a [&'a str],
    chosen: &'a str,
}

impl HtmlSafe for Options<'_> {}

pub(crate) const fn options<'a>(values: &'a [&'a str], chosen: &'a str) -> Options<'a> {
    Options { values, chosen }
}
