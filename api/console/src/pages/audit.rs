//! Who did what, when and why.

use minijinja::value::Serde;
use minijinja::{Value, context};
use serde_json::Value as Json;

use super::list as listed;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The parameters of the API that the page offers.
pub(crate) const FILTER: [&str; 3] = ["actor", "action", "target"];

/// The log.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let (page, response) =
        listed(&request, ("audit.html", "Audit log"), "/api/v1/audit", &FILTER, &[]).await?;
    let items = Value::from(Serde(without_superseded_requests(
        response["items"].as_array().map_or(&[], Vec::as_slice),
    )));
    Ok(Page { data: context! { items, ..page.data }, ..page })
}

/// Leaves out the entry that something was asked for if the log also has its outcome.
fn without_superseded_requests(items: &[Json]) -> Vec<&Json> {
    let of = |item: &Json| (item["actor"].clone(), item["target"].clone());
    let is_answered = |question: &&Json| {
        let action = question["action"].as_str().and_then(|action| action.strip_suffix(".asked"));
        let ends = |item: &Json| {
            let done = item["action"].as_str().map(|done| done.trim_end_matches(".refused"));
            of(item) == of(question) && done == action
        };
        action.is_some() && items.iter().any(ends)
    };
    items.iter().filter(|item| !is_answered(item)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_open_questions_are_shown() {
        let item = |action: &str, target: &str| json!({"actor": "ada", "action": action, "target": target});
        let items = [
            item("service.pause.refused", "a"),
            item("service.pause.asked", "a"),
            item("service.pause", "b"),
            item("service.pause.asked", "b"),
            item("service.pause.asked", "c"),
        ];
        assert_eq!(without_superseded_requests(&items), [&items[0], &items[2], &items[4]]);
    }
}
