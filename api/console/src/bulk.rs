//! A job for a whole group of dead letters, as a call of the API and as a command.

use std::collections::BTreeMap;

use minijinja::Value;
use serde_json::{Map, Value as Json, json};

use crate::shell::quoted;

fn text(group: &Value, name: &str) -> Option<String> {
    group.get_attr(name).ok()?.as_str().map(str::to_owned)
}

/// Adds `alone` to each group: whether a job for it takes no dead letters of another group. A job takes all those of the
/// same service and reason whose error contains the group's. So for a group without an error text, it takes them all.
pub(crate) fn mark_disjoint(groups: &mut Json) {
    let Some(items) = groups.get_mut("items").and_then(Json::as_array_mut) else { return };
    let cause = |group: &Json| (group["service"].to_string(), group["reason"].to_string());
    let error = |group: &Json| group["error_message"].as_str().unwrap_or_default().to_lowercase();
    let mut errors: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for group in &*items {
        errors.entry(cause(group)).or_default().push(error(group));
    }
    for group in items {
        let part = error(group);
        let all = errors.get(&cause(group)).into_iter().flatten();
        let taken = all.filter(|text| text.contains(part.as_str())).count();
        group["alone"] = (taken == 1).into();
    }
}

/// The body for `POST /dead-letters/jobs`.
pub(crate) fn job_body(action: &str, group: &Value) -> String {
    let names = [("service", "service"), ("reason", "reason"), ("error_contains", "error_message")];
    let filter: Map<_, _> = names
        .iter()
        .filter_map(|(name, from)| Some(((*name).to_owned(), text(group, from)?.into())))
        .collect();
    json!({"action": action, "filter": filter}).to_string()
}

/// The command.
pub(crate) fn command(action: &str, group: &Value) -> String {
    let flag = |name: &str, from: &str| {
        text(group, from).map(|value| format!(" --{name} {}", quoted(&value))).unwrap_or_default()
    };
    format!(
        "message-hub dead-letters {action}{}{}{}",
        flag("service", "service"),
        flag("dead-reason", "reason"),
        flag("error", "error_message")
    )
}

#[cfg(test)]
mod tests {
    use minijinja::context;

    use super::*;

    #[test]
    fn a_group_is_named_in_both_forms() {
        let group =
            context! { service => "orders", reason => "exhausted", error_message => "it's \"broken\"" };
        assert_eq!(
            job_body("replay", &group),
            r#"{"action":"replay","filter":{"error_contains":"it's \"broken\"","reason":"exhausted","service":"orders"}}"#
        );
        assert_eq!(
            command("replay", &group),
            r#"message-hub dead-letters replay --service orders --dead-reason exhausted --error 'it'\''s "broken"'"#
        );
        let group = context! { service => "orders", reason => "no_target", error_message => () };
        assert_eq!(
            command("discard", &group),
            "message-hub dead-letters discard --service orders --dead-reason no_target"
        );
    }

    #[test]
    fn an_order_that_takes_other_groups_is_known() {
        let mut groups = json!({"items": [
            {"service": "orders", "reason": "too_old", "error_message": null},
            {"service": "orders", "reason": "too_old", "error_message": "Timeout"},
            {"service": "orders", "reason": "too_old", "error_message": "the timeout of the proxy"},
            {"service": "orders", "reason": "no_target", "error_message": null},
            {"service": "stock", "reason": "too_old", "error_message": null},
        ]});
        mark_disjoint(&mut groups);
        let items = groups["items"].as_array().unwrap();
        let alone: Vec<&Json> = items.iter().map(|group| &group["alone"]).collect();
        assert_eq!(alone, [false, false, true, true, true]);
        mark_disjoint(&mut Json::Null);
    }
}
