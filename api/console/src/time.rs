//! Moments on pages. The script shows them in the reader's time zone, and keeps them up to date.

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::time::Timestamp;

use crate::text::MISSING;

/// A time of a view, which may be missing. Those of a schedule are text, which keeps their time zone.
pub(crate) trait Moment {
    fn rfc_3339(&self) -> Option<String>;
}

impl Moment for Timestamp {
    fn rfc_3339(&self) -> Option<String> {
        Some(self.to_string())
    }
}

impl Moment for String {
    fn rfc_3339(&self) -> Option<String> {
        Some(self.clone())
    }
}

impl<T: Moment> Moment for Option<T> {
    fn rfc_3339(&self) -> Option<String> {
        self.as_ref()?.rfc_3339()
    }
}

impl<T: Moment> Moment for &T {
    fn rfc_3339(&self) -> Option<String> {
        T::rfc_3339(self)
    }
}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% if let Some(shown) = shown -%}
        <time datetime="{{ text }}"{{ mark|safe }}>{{ shown }}</time>
    {%- else %}{{ text }}{% endif %}"#
)]
pub(crate) struct Time {
    text: String,
    /// The attribute for the script.
    mark: &'static str,
    /// `None` if `text` is not a time.
    shown: Option<String>,
}

impl HtmlSafe for Time {}

impl Time {
    fn new(moment: impl Moment, mark: &'static str, write: impl FnOnce(jiff::Timestamp) -> String) -> Self {
        let text = moment.rfc_3339().unwrap_or_else(|| MISSING.to_owned());
        Self { shown: text.parse().ok().map(write), text, mark }
    }
}

pub(crate) fn now() -> Timestamp {
    Timestamp::from_millis(jiff::Timestamp::now().as_millisecond())
}

/// The date and the time of day.
pub(crate) fn at(moment: impl Moment) -> Time {
    Time::new(moment, "", |at| at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
}

/// How long ago a moment was, or how soon it will be.
pub(crate) fn ago(moment: impl Moment) -> Time {
    Time::new(moment, " data-ago", |at| relative(seconds_until(at)))
}

/// When something is tried again. If that time has passed, the next message is the next try.
pub(crate) fn next_try(moment: impl Moment) -> Time {
    Time::new(moment, " data-ago=\"next\"", |at| match seconds_until(at) {
        ..0 => "with the next message".to_owned(),
        seconds => relative(seconds),
    })
}

fn seconds_until(at: jiff::Timestamp) -> i64 {
    at.as_second() - jiff::Timestamp::now().as_second()
}

/// Seconds from now as people say it.
fn relative(seconds: i64) -> String {
    let size = seconds.unsigned_abs();
    let text = match size {
        0 => return "now".to_owned(),
        1..=99 => format!("{size} s"),
        100..=5_999 => format!("{} min", size / 60),
        6_000..=172_799 => format!("{} h", size / 3_600),
        _ => format!("{} days", size / 86_400),
    };
    if seconds < 0 { format!("{text} ago") } else { format!("in {text}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_marked_up_and_other_text_is_escaped() {
        let time: Timestamp = "2026-12-20T19:43:48.397Z".parse().unwrap();
        let element = "<time datetime=\"2026-12-20T19:43:48.397Z\">2026-12-20 19:43:48 UTC</time>";
        assert_eq!(at(time).to_string(), element);
        assert_eq!(at("<b>".to_owned()).to_string(), "&#60;b&#62;");

        let past = next_try(Timestamp::EPOCH).to_string();
        assert!(past.ends_with(">with the next message</time>"), "{past}");
        for (seconds, text) in
            [(0, "now"), (-12, "12 s ago"), (120, "in 2 min"), (-7_200, "2 h ago"), (-864_000, "10 days ago")]
        {
            assert_eq!(relative(seconds), text);
        }
    }
}
