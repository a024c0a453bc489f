//! What a cluster has registered, as far as a manifest can describe it.

use std::collections::BTreeMap;

use hub_core::error::code;
use hub_core::id::{NameError, ScheduleName, ServiceName};
use hub_types::access::AccessRuleItem;
use hub_types::enums::ServiceMode;
use hub_types::service::ServicePage;
use hub_types::topic::{SubscriptionView, TopicView};
use message_hub_client::{Call, Client, Error};
use serde::Deserialize;

use super::entry::{RegisteredSchedule, RegisteredService};
use crate::commands::access::read_items;
use crate::output;
use crate::pages::read_all;

#[derive(Debug, Default)]
pub(super) struct Registry {
    pub(super) services: BTreeMap<ServiceName, RegisteredService>,
    pub(super) topics: BTreeMap<ServiceName, RegisteredTopic>,
    pub(super) schedules: BTreeMap<ScheduleName, RegisteredSchedule>,
    pub(super) access: BTreeMap<ServiceName, AccessRuleItem>,
    pub(super) default_max_concurrency: Option<u16>,
}

/// A topic whose names are parsed.
#[derive(Debug, Deserialize)]
#[serde(try_from = "TopicView")]
pub(super) struct RegisteredTopic {
    name: ServiceName,
    pub(super) label: Option<String>,
    pub(super) paused: bool,
    /// Each with its subscriber.
    pub(super) subscriptions: Vec<(ServiceName, SubscriptionView)>,
}

impl TryFrom<TopicView> for RegisteredTopic {
    type Error = NameError;

    fn try_from(topic: TopicView) -> Result<Self, NameError> {
        let subscriptions = topic.subscriptions.into_iter().map(|one| Ok((one.service.parse()?, one)));

        Ok(Self {
            name: topic.name.parse()?,
            label: topic.label,
            paused: topic.paused,
            subscriptions: subscriptions.collect::<Result<_, NameError>>()?,
        })
    }
}

impl Registry {
    pub(super) async fn read(client: &Client) -> Result<Self, Error> {
        let services = read_all(client, "/api/v1/services?limit=1000").await?;
        let topics = read_all(client, "/api/v1/topics?limit=1000").await?;
        let schedules: Vec<RegisteredSchedule> = match read_all(client, "/api/v1/schedules?limit=1000").await
        {
            Err(Error::Refused(problem)) if problem.code == code::SCOPE.to_string() => {
                output::note("warning: schedules are left out, because the token may not read them");
                Vec::new()
            }
            read => read?,
        };
        let schedules = schedules.into_iter().map(|schedule| (schedule.name.clone(), schedule)).collect();

        let page: ServicePage = client.send(Call::get("/api/v1/services?limit=1")).await?.json()?;
        Ok(Self {
            schedules,
            access: read_items(client).await?.into_iter().map(|item| (item.name.clone(), item)).collect(),
            default_max_concurrency: Some(page.default_max_concurrency),
            ..Self::new(services, topics)
        })
    }

    pub(super) fn new(services: Vec<RegisteredService>, topics: Vec<RegisteredTopic>) -> Self {
        let services = services.into_iter().filter(|service| !service.has_mode(ServiceMode::Topic));
        Self {
            services: services.map(|service| (service.name.clone(), service)).collect(),
            topics: topics.into_iter().map(|topic| (topic.name.clone(), topic)).collect(),
            ..Self::default()
        }
    }

    pub(super) fn subscription(
        &self,
        topic: &ServiceName,
        service: &ServiceName,
    ) -> Option<&SubscriptionView> {
        let subscriptions = &self.topics.get(topic)?.subscriptions;
        subscriptions.iter().find(|(subscriber, _)| subscriber == service).map(|(_, one)| one)
    }

    /// Each subscription with its topic and its subscriber.
    pub(super) fn subscriptions(
        &self,
    ) -> impl Iterator<Item = (&ServiceName, &ServiceName, &SubscriptionView)> {
        self.topics.iter().flat_map(|(name, topic)| {
            topic.subscriptions.iter().map(move |(service, one)| (name, service, one))
        })
    }
}
