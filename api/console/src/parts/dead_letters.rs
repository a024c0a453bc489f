//! Tables of dead letters and of their groups, and the jobs that take many of them.

use std::time::Duration;

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use hub_types::command;
use hub_types::dead_letter::{DeadLetterFilter, DeadLetterGroup, DeadLetterGroups};
use hub_types::enums::{JobAction, OutOfOrder};
use hub_types::message::MessageView;
use serde::Serialize;
use serde_json::json;
use serde_with::skip_serializing_none;

use super::messages;
use crate::button::Button;
use crate::viewer::Viewer;
use crate::{link, text, time};

/// How many groups a page shows.
const MAX_GROUPS: usize = 25;

/// With one of these, the API starts a job for dead letters.
const JOB_SCOPES: &str = "messages:receive services:register messages:admin";

/// The filter of a job. Its values stay as the person wrote them, so that the API says what is wrong.
#[skip_serializing_none]
#[derive(Default, Serialize)]
pub(crate) struct Selection {
    pub(crate) service: Option<String>,
    pub(crate) sender: Option<String>,
    pub(crate) message_type: Option<String>,
    pub(crate) tenant: Option<String>,
    pub(crate) reason: Option<String>,
    pub(crate) error: Option<String>,
    pub(crate) target_reason: Option<String>,
    pub(crate) died_after: Option<String>,
    pub(crate) died_before: Option<String>,
}

impl Selection {
    /// Takes exactly the group as it is shown, and nothing that dies later; `None` if the person may not see
    /// its whole cause, without which a job would take other groups, too.
    fn of_group(group: &DeadLetterGroup) -> Option<Self> {
        let DeadLetterFilter { service, reason, error, message_type, target_reason } = &group.filter;
        Some(Self {
            service: Some(service.to_string()),
            message_type: Some(message_type.to_string()),
            reason: Some(reason.to_string()),
            error: Some(error.to_string()),
            target_reason: Some(target_reason.clone()?),
            died_before: Some(group.newest.plus(Duration::from_millis(1)).to_string()),
            ..Self::default()
        })
    }

    /// Makes `button` start the job that replays or discards these dead letters.
    pub(crate) fn job<'a>(
        &self,
        me: &Viewer,
        button: Button<'a>,
        action: JobAction,
        out_of_order: Option<OutOfOrder>,
    ) -> Button<'a> {
        let mut body = json!({"action": action, "filter": self});
        if let Some(choice) = out_of_order {
            body["out_of_order"] = json!(choice);
        }

        button
            .allowed(may_start_job(me, self.service.as_deref()))
            .call(Method::POST, "/dead-letters/jobs")
            .body(body)
            .command(self.command(action, out_of_order))
            .done("began")
    }

    fn command(&self, action: JobAction, out_of_order: Option<OutOfOrder>) -> String {
        let [service, sender, kind, tenant, reason, error, said, after, before] = [
            &self.service,
            &self.sender,
            &self.message_type,
            &self.tenant,
            &self.reason,
            &self.error,
            &self.target_reason,
            &self.died_after,
            &self.died_before,
        ]
        .map(|value| value.as_deref().unwrap_or_default());

        if action == JobAction::Replay {
            let choice = out_of_order.map_or("", |choice| choice.into_str());
            command::dead_letters_replay_all(
                service, sender, kind, tenant, reason, error, said, after, before, choice,
            )
        } else {
            command::dead_letters_discard_all(
                service, sender, kind, tenant, reason, error, said, after, before,
            )
        }
    }
}

/// Whether the person may start a job for the dead letters of one service, or of all.
pub(crate) fn may_start_job(me: &Viewer, service: Option<&str>) -> bool {
    service.map_or_else(|| me.has(JOB_SCOPES), |service| me.may(JOB_SCOPES, service))
}

/// Why the hub gave up: the target's own words first.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% if let Some(said) = target_reason -%}
        {{ said }} <span class="hint">{{ error }}</span>
    {%- else %}{{ error }}{% endif %}"#
)]
struct Cause<'a> {
    target_reason: Option<&'a str>,
    error: String,
}

impl HtmlSafe for Cause<'_> {}

impl<'a> Cause<'a> {
    fn new(target_reason: Option<&'a str>, error: Option<&str>, reason: &str) -> Self {
        Self { target_reason, error: error.map_or_else(|| text::words(reason), str::to_owned) }
    }

    fn of_message(message: &'a MessageView<'_>) -> Self {
        let reason = message.reason.as_deref().unwrap_or(text::MISSING);
        Self::new(text::filled(&message.target_reason), text::filled(&message.error_message), reason)
    }

    fn of_group(group: &'a DeadLetterGroup) -> Self {
        Self::new(text::filled(&group.target_reason), text::filled(&group.error_message), &group.reason)
    }
}

#[derive(Template)]
#[template(path = "parts/dead_letters.html")]
pub(crate) struct DeadLetterTable<'a> {
    me: &'a Viewer,
    items: &'a [MessageView<'a>],
    /// Those that the person may repair have a checkbox.
    is_choosable: bool,
}

impl HtmlSafe for DeadLetterTable<'_> {}

pub(crate) const fn table<'a>(
    me: &'a Viewer,
    items: &'a [MessageView<'a>],
    is_choosable: bool,
) -> DeadLetterTable<'a> {
    DeadLetterTable { me, items, is_choosable }
}

pub(crate) fn may_choose(me: &Viewer, message: &MessageView<'_>) -> bool {
    me.may("messages:admin", &message.target_service)
}

/// The largest groups of dead letters, by type and cause.
#[derive(Template)]
#[template(path = "parts/dead_letter_groups.html")]
pub(crate) struct GroupTable<'a> {
    me: &'a Viewer,
    groups: &'a DeadLetterGroups,
    /// The page after a button.
    then: String,
    shows_service: bool,
}

impl HtmlSafe for GroupTable<'_> {}

impl<'a> GroupTable<'a> {
    /// `service` is the one that the page is about. `None` if there are no groups.
    pub(crate) fn new(
        me: &'a Viewer,
        groups: Option<&'a DeadLetterGroups>,
        service: Option<&str>,
    ) -> Option<Self> {
        let groups = groups.filter(|groups| !groups.items.is_empty())?;
        let query = service.map(|name| format!("?service={}", link::query_value(name))).unwrap_or_default();
        Some(Self { me, groups, then: format!("/ui/dead-letters{query}"), shows_service: service.is_none() })
    }

    fn shown(&self) -> impl Iterator<Item = &DeadLetterGroup> {
        self.groups.items.iter().take(MAX_GROUPS)
    }

    fn omitted(&self) -> usize {
        self.groups.items.len().saturating_sub(MAX_GROUPS)
    }

    fn has_wildcard(&self) -> bool {
        self.shown().any(|group| group.target_reason.as_ref().is_some_and(|reason| reason.contains("<*>")))
    }

    fn buttons(&self, group: &DeadLetterGroup, row: &usize) -> Vec<Button<'a>> {
        let Some(selection) = Selection::of_group(group) else { return Vec::new() };
        let service = &group.service;

        let mut replay = Button::new(self.me, format!("replay-{row}"), "Replay all");
        if &*group.reason == "rejected" {
            replay = replay.confirm(format!(
                "{service} refused this content for good, and will refuse it again unless the service has \
                 changed. To correct a message, open it."
            ));
        }

        let cause = Cause::of_group(group);
        let cause = cause.target_reason.unwrap_or(&cause.error);
        let discard = Button::new(self.me, format!("discard-{row}"), "Discard all")
            .tone("danger")
            .confirm(format!("{service} will never get {}. Cause: “{cause}”", self.describe(group)));

        [(replay, JobAction::Replay), (discard, JobAction::Discard)]
            .map(|(button, action)| selection.job(self.me, button, action, None).then(&self.then))
            .into()
    }

    fn describe(&self, group: &DeadLetterGroup) -> String {
        let (count, kind) = (text::count(group.count), &group.message_type);
        match (self.groups.complete, group.count) {
            (true, 1) => format!("this message of the type {kind}"),
            (true, _) => format!("these {count} messages of the type {kind}"),
            (false, _) => {
                format!("these {count} messages of the type {kind}, and all older ones with the same cause")
            }
        }
    }
}

/// What the error of a group does not say.
fn further_reason(group: &DeadLetterGroup) -> Option<String> {
    text::filled(&group.error_message)?;
    match &*group.reason {
        "rejected" => None,
        "exhausted" => Some("no retries left".to_owned()),
        other => Some(text::words(other)),
    }
}

/// The query of the list of a group's dead letters.
fn list_query(filter: &DeadLetterFilter) -> String {
    let pairs = [
        ("error", Some(&*filter.error)),
        ("message_type", Some(&*filter.message_type)),
        ("reason", Some(&*filter.reason)),
        ("service", Some(&*filter.service)),
        ("target_reason", filter.target_reason.as_deref()),
    ];
    let pairs =
        pairs.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", link::query_value(value?))));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value};

    use super::*;
    use crate::tests::fixtures::group;

    #[test]
    fn the_job_for_a_group_takes_its_type_and_cause_and_ends_with_its_newest_dead_letter() {
        let expected = json!({
            "service": "orders", "message_type": "order.created", "reason": "exhausted", "error": "target answered",
            "target_reason": "none", "died_before": "2026-11-23T08:55:00.001Z",
        });
        assert_eq!(json!(Selection::of_group(&from_value(group("exhausted", None)).unwrap())), expected);
    }

    #[test]
    fn a_group_with_half_a_filter_gets_no_job() {
        let mut group = group("rejected", Some("no handler"));
        group["filter"]["target_reason"] = Value::Null;
        assert!(Selection::of_group(&from_value(group).unwrap()).is_none());
    }
}
