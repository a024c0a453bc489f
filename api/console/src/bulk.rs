//! Groups of dead letters, and the job for a whole group.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use hub_types::time::Timestamp;
use serde_json::{Value as Json, json};

use crate::api::Problem;
use crate::request::PageRequest;

/// How many groups a page shows.
const MAX_GROUPS: usize = 25;

/// The largest groups for this query, each with the `job_filter` for it and the target's `response` to its example; null if the
/// person may not see them. `omitted` counts the other groups.
pub(crate) async fn groups(request: &PageRequest, query: &str) -> Result<Json, Problem> {
    let mut groups = request.get_optional(&format!("/api/v1/dead-letters/groups?{query}")).await?;
    mark_disjoint(&mut groups);
    let Some(items) = groups.get_mut("items").and_then(Json::as_array_mut) else { return Ok(groups) };
    let omitted = items.len().saturating_sub(MAX_GROUPS);
    items.truncate(MAX_GROUPS);
    try_join_all(items.iter_mut().map(|group| complete(request, group))).await?;
    groups["omitted"] = omitted.into();
    Ok(groups)
}

async fn complete(request: &PageRequest, group: &mut Json) -> Result<(), Problem> {
    let path =
        format!("/api/v1/messages/{}?consistency=stale", group["example"].as_str().unwrap_or_default());
    let example = request.get_optional(&path).await?;
    group["response"] = example["attempts"]
        .as_array()
        .and_then(|attempts| attempts.last())
        .map(|last| last["response"].clone())
        .into();
    group["job_filter"] = job_filter(group).map_err(|error| Problem::unreadable(&error))?;
    Ok(())
}

/// The filter of a job that takes the group as it is shown, and nothing that dies later.
fn job_filter(group: &Json) -> Result<Json, serde_json::Error> {
    let newest: Timestamp = serde_json::from_value(group["newest"].clone())?;
    let mut filter = json!({"service": group["service"], "reason": group["reason"], "died_before": newest.plus(Duration::from_millis(1))});
    if let Some(error) = group["error_message"].as_str() {
        filter["error_contains"] = error.into();
    }
    Ok(filter)
}

/// Adds `alone` to each group: whether a job for it takes no dead letters of another group. A job takes all those of the
/// same service and reason whose error contains the group's. So for a group without an error text, it takes them all.
fn mark_disjoint(groups: &mut Json) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_job_for_a_group_ends_with_its_newest_dead_letter() {
        let group = json!({"service": "orders", "reason": "exhausted", "error_message": "e", "newest": "2026-11-23T08:55:00Z"});
        let expected = json!({"service": "orders", "reason": "exhausted", "error_contains": "e", "died_before": "2026-11-23T08:55:00.001Z"});
        assert_eq!(job_filter(&group).unwrap(), expected);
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
