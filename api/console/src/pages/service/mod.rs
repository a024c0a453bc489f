//! Everything about one service or topic. It may get messages although it is not registered.

mod backlog;
mod breaker;
mod instances;
mod neighbours;
mod settings;
mod state;
mod subscriptions;

use askama::Template;
use axum::http::StatusCode;
use futures::try_join;
use hub_types::access::{AccessRule, DenialCount};
use hub_types::breaker::{BreakerEvents, BreakerView};
use hub_types::command;
use hub_types::dead_letter::DeadLetterGroups;
use hub_types::id::{MessageId, ServiceName};
use hub_types::message::{MessagePage, MessageStatus, MessageView};
use hub_types::service::{BacklogView, BlockedKeyList, ServiceHealth, ServiceView, WaitingFlowList};
use hub_types::stats::ServiceStats;
use hub_types::topic::TopicView;

use self::backlog::Backlog;
use self::breaker::BreakerChanges;
use self::instances::Instances;
use self::neighbours::{Direction, Neighbours};
use self::settings::Settings;
use self::state::State;
use self::subscriptions::Subscriptions;
use crate::api::Problem;
use crate::page::Page;
use crate::parts::access::{self, RuleTable};
use crate::parts::dead_letters::GroupTable;
use crate::parts::lags::Lags;
use crate::parts::remedies::is_pushed;
use crate::parts::service_map::MapFigure;
use crate::parts::traffic::{self, Traffic};
use crate::parts::{charts, messages};
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{html, text};

/// How many of the newest messages the page lists.
const MAX_RECENT: usize = 10;

/// Each view is `None` if it does not exist, or if the person may not see it.
#[derive(Template)]
#[template(path = "service.html")]
struct ServicePage {
    me: Viewer,
    name: String,
    service: Option<ServiceView>,
    /// The service as the API has sent it.
    service_json: String,
    /// The person may not see whether the service is registered.
    is_hidden: bool,
    health: Option<ServiceHealth>,
    backlog: Option<BacklogView>,
    keys: Option<BlockedKeyList>,
    flows: Option<WaitingFlowList>,
    breaker: Option<BreakerView>,
    events: Option<BreakerEvents>,
    groups: Option<DeadLetterGroups>,
    recent: Vec<MessageView<'static>>,
    /// The newest message that the service did not take, unless it has taken one since.
    failed: Option<MessageView<'static>>,
    traffic: Option<Traffic>,
    topic: Option<TopicView>,
    lags: Lags,
    rule: Option<AccessRule>,
    /// The person has just changed a setting.
    is_configured: bool,
}

pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let name = request.last_segment();
    // From here on, it needs no escaping in addresses.
    if let Err(error) = name.parse::<ServiceName>() {
        let detail = format!("the name {error}");
        return Err(Problem::new(StatusCode::NOT_FOUND, "No service can have this name", &detail));
    }

    let content = ServicePage::read(&request, me, &name).await?;
    let page = Page::new(&name, &content);
    let command = match content {
        ServicePage { topic: Some(_), .. } => command::topics_get(&name),
        ServicePage { service: Some(_), .. } => command::services_get(&name),
        _ => return Ok(page),
    };
    Ok(page.api_path(format!("/api/v1/services/{name}")).command(command))
}

impl ServicePage {
    async fn read(request: &PageRequest, me: Viewer, name: &str) -> Result<Self, Problem> {
        let path = format!("/api/v1/services/{name}");
        let health = format!("{path}/health");
        let backlog = format!("{path}/backlog");
        let breaker = format!("/api/v1/circuit-breakers/{name}");
        let events = format!("{breaker}/events");
        let groups = format!("/api/v1/dead-letters/groups?service={name}");
        let recent = format!("/api/v1/messages?target_service={name}&limit=50");
        let (response, health, backlog, breaker, events, groups, recent, traffic) = try_join!(
            async { Ok(request.get_response(&path).await) },
            request.get_optional(&health),
            request.get_optional::<BacklogView>(&backlog),
            request.get_optional(&breaker),
            request.get_optional(&events),
            request.get_optional(&groups),
            request.get_optional(&recent),
            Traffic::read(request, Some(name))
        )?;
        let (service, service_json, is_hidden): (Option<ServiceView>, _, _) = match response {
            Ok(response) => {
                (Some(response.parse()?), String::from_utf8_lossy(&response.text).into_owned(), false)
            }
            Err(problem) if problem.status == StatusCode::FORBIDDEN => (None, String::new(), true),
            Err(problem) if problem.status == StatusCode::NOT_FOUND => (None, String::new(), false),
            Err(problem) => return Err(problem),
        };

        let has_backlog = backlog.as_ref().is_some_and(|backlog| backlog.depth > 0);
        let retrying = format!("/api/v1/messages?target_service={name}&status=retrying");
        let keys = format!("{path}/blocked-keys");
        let flows = format!("{path}/flows");
        let (retrying, keys, flows) = try_join!(
            request.get_if(has_backlog, &retrying),
            request.get_if(has_backlog, &keys),
            request.get_if(has_backlog, &flows)
        )?;
        let [mut recent, retrying] = [recent, retrying]
            .map(|page: Option<MessagePage<'static>>| page.map(|page| page.items).unwrap_or_default());
        // Behind an open breaker, none of the newest messages has been tried.
        let failed = match last_failure(recent.iter().chain(&retrying)) {
            Some(id) => request.get_optional(&format!("/api/v1/messages/{id}")).await?,
            None => None,
        };
        recent.truncate(MAX_RECENT);

        let may_be_topic =
            is_hidden || service.as_ref().is_some_and(|service| service.delivery.mode == "topic");
        let topic: Option<TopicView> =
            request.get_if(may_be_topic, &format!("/api/v1/topics/{name}")).await?;
        let rule = request.get_optional(&format!("{path}/access")).await?;
        let lags = if topic.is_some() { Lags::read(request).await? } else { Lags::default() };

        Ok(Self {
            me,
            name: name.to_owned(),
            service,
            service_json,
            is_hidden,
            health,
            backlog,
            keys,
            flows,
            breaker,
            events,
            groups,
            recent,
            failed,
            traffic,
            topic,
            lags,
            rule,
            is_configured: request.query().get("done") == Some("configured"),
        })
    }

    fn here(&self) -> String {
        format!("/ui/services/{}", self.name)
    }

    fn is_pushed(&self) -> bool {
        is_pushed(self.service.as_ref())
    }

    fn depth(&self) -> u64 {
        self.backlog.as_ref().map_or(0, |backlog| backlog.depth)
    }

    fn own_stats(&self) -> Option<&ServiceStats> {
        self.traffic.as_ref()?.stats.services.iter().find(|service| service.name.as_str() == self.name)
    }

    /// A sender needs no registration.
    fn only_sends(&self) -> bool {
        let mut flows = self.traffic.iter().flat_map(|traffic| &traffic.stats.flows);
        let sends = self.own_stats().is_some_and(|own| own.outbox.is_some())
            || flows.any(|flow| flow.sender.as_str() == self.name);
        self.service.is_none() && self.depth() == 0 && sends
    }

    /// The health of the service, or of an instance. Without checks, `passing` says nothing.
    fn health_badge(&self, health: &str) -> html::Badge {
        let is_unchecked = self.service.as_ref().is_some_and(|service| service.health_check.kind == "none");
        if is_unchecked && health == "passing" {
            html::badge("not checked", "")
        } else {
            html::status(health)
        }
    }

    fn group_table(&self) -> Option<GroupTable<'_>> {
        GroupTable::new(&self.me, self.groups.as_ref(), Some(&self.name))
    }

    fn rule_table(&self) -> Option<RuleTable<'_>> {
        Some(RuleTable { me: &self.me, rules: vec![(&self.name, self.rule.as_ref()?)] })
    }

    fn denials(&self) -> &[DenialCount] {
        self.traffic.as_ref().map_or(&[], |traffic| &traffic.stats.denials)
    }
}

/// The first of these messages that was tried, unless it was delivered.
fn last_failure<'a>(mut newest_first: impl Iterator<Item = &'a MessageView<'static>>) -> Option<MessageId> {
    use MessageStatus::{DeadLetter, Delivered, Retrying};
    let tried = newest_first.find(|message| matches!(message.status, Delivered | Retrying | DeadLetter))?;
    (tried.status != Delivered).then_some(tried.id)
}
