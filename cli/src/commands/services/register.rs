//! `services register`: makes the registration from the arguments, and says what to do after it.

use hub_core::id::ServiceName;
use hub_core::registry::{TargetUrl, needs_push};
use hub_types::enums::{DeliveryMode, HealthCheckKind, KeyOrdering};
use hub_types::service::{
    DeliveryInput, HealthCheckInput, InstanceInput, InstanceView, RegisteredView, RegistrationInput,
    ServiceSettings, ServiceView, Setting, SettingsPatch,
};
use message_hub_client::{Answer, Call, Client};
use serde::Deserialize;
use serde_json::json;
use url::Url;

use super::view::print_instances;
use super::{REGISTER, existing};
use crate::arg_parsers::{self, Addresses, json_text, one_of, saturate};
use crate::output::{self, Column, optional};
use crate::{Failure, Output, owners, time_args};

const ITEM: &[Column<RegisteredView>] = &[
    ("service", |registered| registered.service.name.clone()),
    ("revision", |registered| registered.revision.to_string()),
    ("secret", |registered| optional(registered.secret.as_ref())),
];

/// Register a service, or change what you name.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  message-hub services register demo http://10.0.0.5:9000\n  message-hub services \
register --file demo.json"
)]
pub(super) struct Register {
    /// Its name.
    #[arg(required_unless_present = "file")]
    name: Option<ServiceName>,
    /// The base URL of each instance.
    #[arg(value_name = "ADDRESS", required_if_eq("mode", "push"), value_parser = Addresses::parse)]
    addresses: Vec<Addresses>,
    /// Whether the hub calls its instances, or its consumers receive messages [default: as it is, or push].
    #[arg(long, value_parser = one_of::<DeliveryMode>(DeliveryMode::WORDS), conflicts_with = "file")]
    mode: Option<DeliveryMode>,
    /// Whether an ordering key goes on past a dead letter, or waits for it
    /// [default: as it is, or skip_dead_letters].
    #[arg(long, value_parser = one_of::<KeyOrdering>(KeyOrdering::WORDS), conflicts_with = "file")]
    ordering: Option<KeyOrdering>,
    /// The registration as JSON; - reads standard input.
    #[arg(long, value_name = "FILE|-", value_hint = clap::ValueHint::FilePath,
        conflicts_with_all = ["name", "addresses", "path", "attempt_timeout", "types", "tags",
        "health_check", "health_interval", "max_concurrency", "min_concurrency", "rate"])]
    file: Option<String>,
    /// Path of deliveries [default: /messages].
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// Time limit for an attempt, in whole seconds [default: 10s].
    #[arg(long, value_parser = time_args::parse_seconds, value_name = "DURATION")]
    attempt_timeout: Option<u64>,
    /// Most deliveries at a time on one node, 1 to 10,000
    /// [default: the nodes' delivery.default_max_concurrency].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=10_000), value_name = "N")]
    max_concurrency: Option<u16>,
    /// Deliveries at a time on one node that the service can always take, 1 to 10,000 [default: 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=10_000), value_name = "N")]
    min_concurrency: Option<u16>,
    /// Most deliveries a second from all nodes together, 1 to 100,000 [default: no limit].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000), value_name = "N")]
    rate: Option<u32>,
    /// Check instances by GET of this path.
    #[arg(long, value_name = "PATH", group = "health_check")]
    health_path: Option<String>,
    /// Check instances by connecting to them.
    #[arg(long, group = "health_check")]
    health_tcp: bool,
    /// Check instances by the heartbeats that they send.
    #[arg(long, group = "health_check")]
    health_ttl: bool,
    /// Time between two checks or heartbeats, in whole seconds [default: 10s].
    #[arg(long, value_parser = time_args::parse_seconds, value_name = "DURATION", requires = "health_check")]
    health_interval: Option<u64>,
    /// Takes only this type of message; separate several by commas, or repeat it.
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,
    /// A tag for filters; separate several by commas, or repeat it.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Only if this is still its revision.
    #[arg(long, value_name = "REVISION")]
    if_match: Option<u64>,
}

/// The name and the addresses in a registration, which may come from a file.
#[derive(Default, Deserialize)]
struct Requested {
    name: String,
    url: Option<String>,
    instances: Option<Vec<RequestedInstance>>,
}

#[derive(Deserialize)]
struct RequestedInstance {
    url: String,
}

impl Requested {
    /// The addresses as the hub writes them.
    fn addresses(&self) -> Vec<String> {
        let urls = self.instances.iter().flatten().map(|instance| &instance.url).chain(&self.url);
        urls.filter_map(|url| url.parse::<TargetUrl>().ok()).map(|url| url.to_string()).collect()
    }
}

impl Register {
    /// Registers the service, and says what people may not expect of the result.
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Failure> {
        let body = self.body()?;
        // The hub says what is wrong with a body that cannot be read.
        let requested: Requested = serde_json::from_str(&body).unwrap_or_default();
        let before = existing::read(client, &requested.name).await?;
        let call = match &before {
            Some(before) if self.file.is_none() => self.change_call(before),
            None if self.file.is_none() && self.addresses.is_empty() && self.mode.is_none() => {
                return Err(Failure::Usage("a new service needs an ADDRESS, or --mode pull".to_owned()));
            }
            _ => self.call_with_body(body),
        };

        let response = client.send(call).await?;
        let registered: RegisteredView = response.json()?;
        show(output, &response, &registered)?;
        owners::print_warnings(&registered.warnings);

        if output.is_table() {
            let (service, addresses) = (&registered.service, requested.addresses());
            let added = before.and_then(|before| added_instance_notice(&before, service, &addresses));
            let steps = [destinations(&addresses, service), added, next_step(&registered)];
            steps.iter().flatten().for_each(|step| output::note(step));
        }
        Ok(())
    }

    /// The call that registers a new service.
    pub(super) fn call(&self) -> Result<Call, Failure> {
        Ok(self.call_with_body(self.body()?))
    }

    /// The call that changes a service, whose instances keep their ids.
    fn change_call(&self, before: &ServiceView) -> Call {
        let mut patch = SettingsPatch { set: self.settings(), ..SettingsPatch::default() };
        if self.mode == Some(DeliveryMode::Pull) {
            let push_only = Setting::ALL.iter().copied().filter(|setting| needs_push(*setting));
            patch.unset.extend(push_only.filter(|setting| !patch.set.has(*setting)));
        }

        let mut input = self.input();
        input.instances.iter_mut().for_each(|instance| existing::complete(before, instance));
        let mut body = patch.to_json();
        body["name"] = json!(input.name);
        body["instances"] = json!(input.instances);
        self.call_with_body(body.to_string())
    }

    fn call_with_body(&self, body: String) -> Call {
        Call::post(REGISTER).json(body).if_match(self.if_match)
    }

    fn body(&self) -> Result<String, Failure> {
        if let Some(file) = &self.file {
            let source = if file == "-" { file.clone() } else { format!("@{file}") };
            return Ok(json_text("--file", &source)?.get().to_owned());
        }
        serde_json::to_string(&self.input()).map_err(Failure::failed)
    }

    fn input(&self) -> RegistrationInput {
        let instance = |url: &Url| InstanceInput { url: url.to_string(), ..InstanceInput::default() };

        RegistrationInput {
            name: self.name.as_ref().map(ToString::to_string).unwrap_or_default(),
            instances: Addresses::all(&self.addresses).iter().map(instance).collect(),
            settings: self.settings(),
            ..RegistrationInput::default()
        }
    }

    fn settings(&self) -> ServiceSettings {
        let list = |given: &[String]| {
            let items: Vec<_> = arg_parsers::split_list(given).into_iter().map(String::from).collect();
            (!items.is_empty()).then_some(items)
        };
        let kinds = [
            (HealthCheckKind::Http, self.health_path.is_some()),
            (HealthCheckKind::Tcp, self.health_tcp),
            (HealthCheckKind::Ttl, self.health_ttl),
        ];

        ServiceSettings {
            delivery: DeliveryInput {
                mode: self.mode,
                ordering: self.ordering,
                path: self.path.clone(),
                timeout_ms: self.attempt_timeout.map(|seconds| saturate(seconds.saturating_mul(1000))),
                max_concurrency: self.max_concurrency,
                min_concurrency: self.min_concurrency,
                rate_per_second: self.rate,
                ..DeliveryInput::default()
            },
            health_check: HealthCheckInput {
                kind: kinds.into_iter().find_map(|(kind, is_chosen)| is_chosen.then_some(kind)),
                path: self.health_path.clone(),
                interval_s: self.health_interval.map(saturate),
                ..HealthCheckInput::default()
            },
            message_types: list(&self.types),
            tags: list(&self.tags),
            ..ServiceSettings::default()
        }
    }
}

/// Shows the service as it is registered now.
fn show(output: Output, response: &Answer, registered: &RegisteredView) -> Result<(), Failure> {
    output.item(&response.body, ITEM)?;
    if output.is_table() {
        print_instances(&registered.service)?;
    }
    if registered.secret.is_some() {
        output::note("the secret signs deliveries; it is shown only now");
    }
    Ok(())
}

/// The full URLs that the hub calls: it adds the path of deliveries to each address.
fn destinations(addresses: &[String], service: &ServiceView) -> Option<String> {
    let urls: Vec<_> =
        addresses.iter().map(|address| format!("{address}{}", service.delivery.path)).collect();
    (!urls.is_empty()).then(|| format!("deliveries go to {}", urls.join(", ")))
}

/// Says that the service has one more instance: a corrected address does not replace the wrong one. `named`
/// are the addresses that the command gave.
fn added_instance_notice(before: &ServiceView, service: &ServiceView, named: &[String]) -> Option<String> {
    let is_new = |instance: &InstanceView| before.instances.iter().all(|old| old.id != instance.id);
    let other = before.instances.iter().find(|old| !named.contains(&old.url))?;
    let remove = format!("message-hub services deregister {} --instance", service.name);

    match service.instances.len() {
        _ if !service.instances.iter().any(is_new) => None,
        2 => Some(format!("added a second instance; to remove the other: {remove} {}", other.id)),
        count => Some(format!("the service has {count} instances now; to remove one: {remove} ID")),
    }
}

/// What to do after a registration: start the heartbeats that the hub expects, or test a new service.
fn next_step(registered: &RegisteredView) -> Option<String> {
    let ServiceView { name, delivery, health_check, .. } = &registered.service;
    if delivery.mode == DeliveryMode::Pull.into_str() {
        return Some(format!("to get its messages: message-hub messages receive {name}"));
    }
    if health_check.kind == HealthCheckKind::Ttl.into_str() {
        let seconds = health_check.interval_s;
        return Some(format!(
            "each instance must send a heartbeat every {seconds} s: message-hub services heartbeat {name} ID"
        ));
    }
    registered.secret.is_some().then(|| format!("to test it: message-hub services test {name}"))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::testing::{arguments, service_view};

    fn parsed(more: &[&str]) -> Result<Register, clap::Error> {
        arguments(&[&["demo", "http://a:1"][..], more].concat())
    }

    #[test]
    fn each_kind_of_health_check_has_its_option() {
        let cases = [
            (vec![], Value::Null),
            (vec!["--health-path", "/up"], json!({"kind": "http", "path": "/up"})),
            (vec!["--health-tcp"], json!({"kind": "tcp"})),
            (vec!["--health-ttl", "--health-interval", "30s"], json!({"kind": "ttl", "interval_s": 30})),
        ];
        for (line, wanted) in cases {
            let body: Value = serde_json::from_str(&parsed(&line).unwrap().body().unwrap()).unwrap();
            assert_eq!(body["health_check"], wanted, "{line:?}");
        }
        assert!(parsed(&["--health-tcp", "--health-ttl"]).is_err(), "a service has one check");
        assert!(parsed(&["--health-interval", "30s"]).is_err(), "there is no check to repeat");
    }

    #[test]
    fn the_url_of_deliveries_is_told_in_full() {
        let requested = json!({"name": "demo", "instances": [{"url": "http://localhost:9000/messages/"}]});
        let addresses = serde_json::from_value::<Requested>(requested).unwrap().addresses();
        let notice =
            destinations(&addresses, &service_view(&json!({"delivery": {"path": "/messages"}}))).unwrap();
        assert_eq!(notice, "deliveries go to http://localhost:9000/messages/messages");
    }

    #[test]
    fn a_corrected_address_adds_an_instance_and_says_so() {
        let service = |ports: &[u16]| {
            let instance = |port| {
                json!({
                    "id": format!("a-{port}"), "url": format!("http://a:{port}"), "weight": 100, "health": "passing",
                    "maintenance": false, "health_since": "2026-11-23T08:00:00Z", "registered_at": "2026-11-23T08:00:00Z",
                })
            };
            service_view(
                &json!({"name": "demo", "instances": ports.iter().map(instance).collect::<Vec<_>>()}),
            )
        };
        let notice = |before, now, named: &[&str]| {
            let named: Vec<String> = named.iter().map(|url| (*url).to_owned()).collect();
            added_instance_notice(&service(before), &service(now), &named)
        };
        let second = notice(&[9009], &[9000, 9009], &["http://a:9000"]).unwrap();
        assert!(second.starts_with("added a second instance; to remove the other: "), "{second}");
        assert!(second.ends_with("services deregister demo --instance a-9009"), "{second}");
        assert!(notice(&[1, 2], &[1, 2, 3], &["http://a:3"]).unwrap().contains("has 3 instances"));
        assert_eq!(notice(&[1, 2], &[1, 2], &["http://a:2"]), None, "it was registered again");
        assert_eq!(notice(&[1], &[1, 2], &["http://a:1", "http://a:2"]), None, "both were named");
    }

    #[test]
    fn a_registration_ends_with_the_next_step() {
        let step = |kind: &str, secret: Option<&str>| {
            let service =
                service_view(&json!({"name": "demo", "health_check": {"kind": kind, "interval_s": 10}}));
            next_step(&RegisteredView {
                service,
                revision: 1,
                secret: secret.map(str::to_owned),
                warnings: Vec::new(),
            })
        };
        assert!(step("none", Some("whsec_x")).unwrap().ends_with("services test demo"));
        assert_eq!(step("http", None), None, "it was registered before");
        assert!(step("ttl", None).unwrap().ends_with("every 10 s: message-hub services heartbeat demo ID"));
    }
}
