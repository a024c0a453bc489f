//! Groups of dead letters, and the job for a whole group.

use std::time::Duration;

use hub_types::time::Timestamp;
use serde_json::{Value as Json, json};

use crate::api::Problem;
use crate::request::PageRequest;

/// How many groups a page shows.
const MAX_GROUPS: usize = 25;

/// The largest groups for this query, each with the `job_filter` for it; null if the person may not see them.
/// `omitted` counts the other groups.
pub(crate) async fn groups(request: &PageRequest, query: &str) -> Result<Json, Problem> {
    let mut groups = request.get_optional(&format!("/api/v1/dead-letters/groups?{query}")).await?;
    let Some(items) = groups.get_mut("items").and_then(Json::as_array_mut) else { return Ok(groups) };

    let omitted = items.len().saturating_sub(MAX_GROUPS);
    items.truncate(MAX_GROUPS);
    for group in items {
        group["job_filter"] = job_filter(group).unwrap_or_default();
    }

    groups["omitted"] = omitted.into();
    Ok(groups)
}

/// The filter of a job that takes exactly the group as it is shown, and nothing that dies later; `None` if
/// the person may not see its whole cause.
fn job_filter(group: &Json) -> Option<Json> {
    let newest: Timestamp = serde_json::from_value(group["newest"].clone()).ok()?;
    let mut filter = json!({"died_before": newest.plus(Duration::from_millis(1))});

    // A job without one of these would take other groups, too.
    for name in ["service", "message_type", "reason", "error", "target_reason"] {
        filter[name] = group["filter"][name].as_str()?.into();
    }
    Some(filter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::group;

    #[test]
    fn the_job_for_a_group_takes_its_type_and_cause_and_ends_with_its_newest_dead_letter() {
        let expected = json!({
            "service": "orders", "message_type": "order.created", "reason": "exhausted", "error": "target answered",
            "target_reason": "none", "died_before": "2026-11-23T08:55:00.001Z",
        });
        assert_eq!(job_filter(&group("exhausted", None)).unwrap(), expected);
    }

    #[test]
    fn a_group_with_half_a_filter_gets_no_job() {
        let mut group = group("rejected", Some("no handler"));
        group["filter"]["target_reason"] = Json::Null;
        assert!(job_filter(&group).is_none());
    }
}
