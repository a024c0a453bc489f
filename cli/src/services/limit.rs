//! `services limit`: changes the limits on the deliveries to a service. Unlike `register`, it keeps every other setting.

use clap::ArgGroup;
use clap_complete::ArgValueCompleter;
use hub_core::id::ServiceName;
use message_hub_client::{Call, Client};
use serde_json::{Value, json};

use super::existing::ExistingService;
use super::register::{MAX_CONFLICT_RETRIES, is_revision_conflict, note_warnings};
use super::{BASE, service_path};
use crate::{Failure, Output, completers, output};

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
pub(super) struct Limit {
    /// The service.
    #[arg(add = ArgValueCompleter::new(completers::services))]
    name: ServiceName,
    /// Most deliveries at a time on one node, 1 to 10,000.
    #[arg(long, group = "limits", value_parser = clap::value_parser!(u16).range(1..=10_000), value_name = "N")]
    max_concurrency: Option<u16>,
    /// Most deliveries a second from all nodes together, 1 to 100,000.
    #[arg(long, group = "limits", value_parser = clap::value_parser!(u32).range(1..=100_000), value_name = "N")]
    rate: Option<u32>,
    /// Remove the limit on deliveries a second.
    #[arg(long, group = "limits", conflicts_with = "rate")]
    no_rate: bool,
}

impl Limit {
    /// The call that reads the service.
    pub(super) fn read_call(&self) -> Call {
        Call::get(service_path(&self.name, ""))
    }

    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Failure> {
        let mut tries = 1..MAX_CONFLICT_RETRIES;
        let response = loop {
            let before = ExistingService::parse(&client.send(self.read_call()).await?)?;
            if before.service["delivery"]["mode"] == "topic" {
                return Err(Failure::Usage(format!(
                    "{} is a topic: set the limits of its subscribers",
                    self.name
                )));
            }
            let body =
                before.merge(&self.registration(&before.service).to_string()).map_err(Failure::failed)?;

            match client
                .send(Call::post(format!("{BASE}/register")).json(body).if_match(before.revision()))
                .await
            {
                Err(error) if is_revision_conflict(&error) && tries.next().is_some() => {}
                response => break response?,
            }
        };

        let registered = output::parse(&response.body)?;
        note_warnings(&registered);
        if !output.is_table() {
            return output.raw(&response.body);
        }

        let delivery = &registered["service"]["delivery"];
        let rate =
            delivery["rate_per_second"].as_u64().map_or_else(|| "none".to_owned(), |rate| rate.to_string());
        output::note(&format!(
            "the limits of {}: max_concurrency {}, rate_per_second {rate}",
            self.name, delivery["max_concurrency"]
        ));
        Ok(())
    }

    /// The settings that `register` would reset, with the new limits.
    fn registration(&self, service: &Value) -> Value {
        let mut registration = json!({ "name": self.name });
        for field in ["delivery", "health_check", "message_types", "tags"] {
            registration[field] = service[field].clone();
        }

        if let Some(count) = self.max_concurrency {
            registration["delivery"]["max_concurrency"] = count.into();
        }
        if self.rate.is_some() || self.no_rate {
            registration["delivery"]["rate_per_second"] = self.rate.into();
        }
        registration
    }
}
