//! The settings of a service: who has set which, and the forms for its limits.

use std::collections::BTreeMap;

use askama::Template;
use askama::filters::HtmlSafe;
use axum::http::Method;
use hub_types::command;
use hub_types::raw_json::{compact, pretty};
use hub_types::service::{ServiceView, Setting, SettingsPatch};
use serde_json::value::RawValue;

use super::ServicePage;
use crate::button::Button;
use crate::text;

/// Stands for the number that the person types.
const LIMIT: &str = "‹limit›";

#[derive(Template)]
#[template(path = "service/settings.html")]
pub(super) struct Settings<'a> {
    page: &'a ServicePage,
    service: &'a ServiceView,
    owned: Vec<OwnedSetting<'a>>,
}

impl HtmlSafe for Settings<'_> {}

struct OwnedSetting<'a> {
    setting: Setting,
    owner: &'a str,
    value: Option<String>,
    /// The other owners that have set it, with their values.
    overridden: Vec<(&'a str, String)>,
}

/// The form for one limit.
struct Limit<'a> {
    button: Button<'a>,
    /// Its name in `delivery`.
    field: &'static str,
    meaning: &'static str,
    current: Option<u32>,
    max: u32,
}

impl<'a> Settings<'a> {
    pub(super) fn new(page: &'a ServicePage, service: &'a ServiceView) -> serde_json::Result<Self> {
        let others =
            service.overridden.iter().map(|(owner, values)| Ok((owner, serde_json::to_string(values)?)));
        let others = others.collect::<serde_json::Result<Vec<_>>>()?;

        let owned = service.owners.iter().flatten().filter_map(|(name, owner)| {
            let setting = name.parse().ok()?;
            let overridden = others
                .iter()
                .filter_map(|(owner, json)| Some((owner.as_str(), value_of(setting, json)?)))
                .collect();
            Some(OwnedSetting { setting, owner, value: value_of(setting, &page.service_json), overridden })
        });
        Ok(Self { page, service, owned: owned.collect() })
    }

    fn set_by_operator(&self) -> usize {
        self.owned.iter().filter(|owned| owned.owner == "operator").count()
    }

    fn button(&self, id: &str, label: &str) -> Button<'_> {
        Button::new(&self.page.me, id, label)
            .allowed(self.page.me.has("cluster:admin"))
            .call(Method::PATCH, format!("/services/{}", self.page.name))
            .then(self.page.here())
            .done("configured")
    }

    fn unset_button(&self, setting: &Setting, row: &usize) -> Button<'_> {
        self.button(&format!("unset-{row}"), "Unset")
            .body(SettingsPatch { unset: [*setting].into(), ..SettingsPatch::default() }.to_json())
            .command(command::services_unset(&self.page.name, setting))
            .confirm("The value of the manifest or the registration applies again, or else the default.")
    }

    fn limits(&self) -> Vec<Limit<'_>> {
        let (name, delivery) = (&self.page.name, &self.service.delivery);
        let concurrency = Limit {
            button: self
                .button("limit-concurrency", "Limit concurrency")
                .command(command::services_limit_concurrency(name, LIMIT)),
            field: "max_concurrency",
            meaning: "Most deliveries at a time from one node",
            current: Some(delivery.max_concurrency.into()),
            max: 10_000,
        };
        let rate = Limit {
            button: self
                .button("limit-rate", "Limit the rate")
                .command(command::services_limit_rate(name, LIMIT)),
            field: "rate_per_second",
            meaning: "Most deliveries a second from all nodes",
            current: delivery.rate_per_second,
            max: 100_000,
        };
        let tenants = Limit {
            button: self
                .button("limit-tenants", "Limit each tenant")
                .command(command::services_limit_tenants(name, LIMIT)),
            field: "tenant_concurrency",
            meaning: "Most messages of one tenant in progress",
            current: delivery.tenant_concurrency.map(u32::from),
            max: 10_000,
        };

        let limits = if self.page.is_pushed() { vec![concurrency, rate, tenants] } else { vec![tenants] };
        limits.into_iter().map(Limit::with_body).collect()
    }
}

impl Limit<'_> {
    fn with_body(self) -> Self {
        let body = |value: &str| format!(r#"{{"delivery":{{"{}":{value}}}}}"#, self.field);
        Self { button: self.button.body(body("null")).body_by_hand(body(LIMIT)), ..self }
    }
}

/// The value of a setting in a service's JSON, as text. It is not parsed, because metadata must stay as it
/// was written.
fn value_of(setting: Setting, json: &str) -> Option<String> {
    let value = setting.pointer().split('/').skip(1).try_fold(json, |object, name| {
        let members: BTreeMap<String, &RawValue> = serde_json::from_str(object).ok()?;
        members.get(name).map(|member| member.get())
    })?;
    Some(serde_json::from_str(value).unwrap_or_else(|_| compact(value)))
}
