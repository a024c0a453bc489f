//! The access rules, and what they have not allowed.

use askama::Template;
use hub_types::access::AccessRulePage;
use hub_types::command;
use hub_types::stats::StatsView;

use crate::api::Problem;
use crate::list::List;
use crate::page::Page;
use crate::parts::access::{self, RuleTable};
use crate::parts::traffic;
use crate::request::PageRequest;
use crate::time;
use crate::viewer::Viewer;

#[derive(Template)]
#[template(path = "access.html")]
struct AccessPage<'a> {
    me: &'a Viewer,
    list: &'a List,
    rules: AccessRulePage,
    stats: Option<StatsView>,
}

impl AccessPage<'_> {
    fn rule_table(&self) -> RuleTable<'_> {
        let rules = self.rules.items.iter().map(|item| (item.name.as_str(), &item.rule)).collect();
        RuleTable { me: self.me, rules }
    }
}

/// The rules, and the denials of the last day.
pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let (list, rules) = List::read(&request, "/api/v1/access", &[], &[]).await?;
    let stats = request.get_optional("/api/v1/stats?range=24h").await?;

    let content = AccessPage { me: &me, list: &list, rules, stats };
    Ok(Page::new("Access", &content).api_path(&list.api_path).command(command::access_list()))
}
