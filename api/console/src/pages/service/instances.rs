//! The instances of a service that the hub calls, and their health.

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::service::{InstanceHealth, InstanceView, ServiceView};
use hub_types::time::Timestamp;

use super::ServicePage;
use crate::{html, time};

#[derive(Template)]
#[template(path = "service/instances.html")]
pub(super) struct Instances<'a> {
    page: &'a ServicePage,
    rows: Vec<Row<'a>>,
}

impl HtmlSafe for Instances<'_> {}

impl<'a> Instances<'a> {
    pub(super) fn new(page: &'a ServicePage, service: &'a ServiceView) -> Self {
        let rows = match &page.health {
            Some(health) => health.instances.iter().map(Row::checked).collect(),
            None => service.instances.iter().map(Row::registered).collect(),
        };
        Self { page, rows }
    }
}

struct Row<'a> {
    url: &'a str,
    health: &'a str,
    since: Timestamp,
    is_in_maintenance: bool,
    /// About its last check.
    hint: Option<String>,
}

impl<'a> Row<'a> {
    fn registered(instance: &'a InstanceView) -> Self {
        let InstanceView { url, health, health_since, maintenance, .. } = instance;
        Self { url, health, since: *health_since, is_in_maintenance: *maintenance, hint: None }
    }

    fn checked(instance: &'a InstanceHealth) -> Self {
        let InstanceHealth { url, health, health_since, maintenance, .. } = instance;
        let hint = match &instance.last_check {
            Some(check) if health != "passing" => Some(check.detail.clone()),
            _ => instance.last_check_missing.as_ref().map(|why| format!("Last check unknown: {why}")),
        };
        Self { url, health, since: *health_since, is_in_maintenance: *maintenance, hint }
    }
}
