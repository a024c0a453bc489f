//! The overview: whether anything is wrong, and what is going on.

use askama::Template;
use futures::try_join;
use hub_types::cluster::ClusterView;
use hub_types::command;
use hub_types::overview::{Finding, OverviewView};

use crate::api::Problem;
use crate::html::{self, Badge};
use crate::page::Page;
use crate::parts::charts;
use crate::parts::service_map::MapFigure;
use crate::parts::traffic::Traffic;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{text, time};

/// Further findings are folded.
const MAX_OPEN_FINDINGS: usize = 8;

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage<'a> {
    me: &'a Viewer,
    overview: OverviewView,
    cluster: Option<ClusterView>,
    traffic: Option<Traffic>,
}

pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let api_path = "/api/v1/overview";
    let (overview, cluster, traffic) = try_join!(
        request.get(api_path),
        request.get_optional("/api/v1/cluster"),
        Traffic::read(&request, None)
    )?;

    let content = OverviewPage { me: &me, overview, cluster, traffic };
    Ok(Page::new("Overview", &content).api_path(api_path).command(command::overview()))
}

impl OverviewPage<'_> {
    fn heading(&self) -> String {
        match self.overview.findings.iter().filter(|finding| finding.severity != "notice").count() {
            0 => "All is well".to_owned(),
            1 => "One thing needs attention".to_owned(),
            urgent => format!("{urgent} things need attention"),
        }
    }

    fn open_and_folded(&self) -> (&[Finding], &[Finding]) {
        let all = &self.overview.findings;
        all.split_at(all.len().min(MAX_OPEN_FINDINGS))
    }

    /// The page that says more.
    fn page_of(&self, finding: &Finding) -> String {
        // Such as `message-hub sagas get ID`.
        let command: Vec<&str> = finding.action.as_deref().unwrap_or_default().split_whitespace().collect();

        match (finding.kind.as_str(), &finding.service, command.as_slice()) {
            ("undecided", Some(sender), _) => format!("/messages?status=held&sender_service={sender}"),
            ("sagas_held_up", _, [.., id]) if self.me.can_open("/sagas") => format!("/sagas/{id}"),
            ("other_team", _, [_, list, .., id]) => format!("/{list}/{id}"),
            (_, Some(service), _) => format!("/services/{service}"),
            ("sagas_stuck", ..) => "/sagas?status=stuck".to_owned(),
            ("transactions_stuck", ..) => "/transactions?stuck=true".to_owned(),
            (kind, ..) if kind.starts_with("transactions") => "/transactions".to_owned(),
            ("unknown_transactions", ..) => "/messages?status=held".to_owned(),
            ("access_denied", ..) => "/access".to_owned(),
            _ => "/cluster".to_owned(),
        }
    }
}

fn severity(finding: &Finding) -> Badge {
    let tone = match finding.severity.as_str() {
        "critical" => "alarm",
        "warning" => "warn",
        _ => "",
    };
    html::badge(&finding.severity, tone)
}

fn explanation(finding: &Finding) -> String {
    match &finding.service {
        Some(service) => text::sentence_about(&finding.explanation, service.as_str()),
        None => text::sentence(&finding.explanation),
    }
}

fn has_backlog(finding: &Finding) -> bool {
    finding.messages > 0
        && !matches!(finding.kind.as_str(), "dead_letters" | "unknown_transactions" | "sagas_held_up")
}
