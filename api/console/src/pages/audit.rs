//! Who did what, when and why.

use askama::Template;
use hub_types::audit::{AuditPage, AuditView};

use crate::api::Problem;
use crate::list::List;
use crate::page::Page;
use crate::request::PageRequest;
use crate::time;
use crate::viewer::Viewer;

/// The parameters of the API that the page offers.
pub(crate) const FILTER: [&str; 3] = ["actor", "action", "target"];

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditLog<'a> {
    list: &'a List,
    items: Vec<&'a AuditView>,
    next_cursor: Option<String>,
}

pub(crate) async fn page(request: PageRequest, _: Viewer) -> Result<Page, Problem> {
    let (list, AuditPage { items, next_cursor }) =
        List::read(&request, "/api/v1/audit", &FILTER, &[]).await?;

    let content = AuditLog { list: &list, items: without_superseded_requests(&items), next_cursor };
    Ok(Page::new("Audit log", &content).api_path(&list.api_path))
}

/// Leaves out the entry that something was asked for if the log also has its outcome.
fn without_superseded_requests(items: &[AuditView]) -> Vec<&AuditView> {
    let is_answered = |question: &AuditView| {
        let Some(action) = question.action.strip_suffix(".asked") else { return false };
        items.iter().any(|item| {
            (&item.actor, &item.target) == (&question.actor, &question.target)
                && item.action.trim_end_matches(".refused") == action
        })
    };
    items.iter().filter(|item| !is_answered(item)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::tests::fixtures::{AT, ID};

    #[test]
    fn only_open_questions_are_shown() {
        let item = |action: &str, target: &str| {
            from_value(json!({"id": ID, "at": AT, "actor": "ada", "action": action, "target": target}))
                .unwrap()
        };
        let items = [
            item("service.pause.refused", "a"),
            item("service.pause.asked", "a"),
            item("service.pause", "b"),
            item("service.pause.asked", "b"),
            item("service.pause.asked", "c"),
        ];
        assert_eq!(json!(without_superseded_requests(&items)), json!([items[0], items[2], items[4]]));
    }
}
