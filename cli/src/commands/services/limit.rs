//! `services limit`: changes the limits on the deliveries to a service, and keeps every other setting.

use clap::ArgGroup;
use clap_complete::ArgValueCompleter;
use hub_core::id::ServiceName;
use hub_types::enums::ServiceMode;
use hub_types::service::{RegisteredView, ServiceView, SettingsPatch};
use message_hub_client::{Call, Client};

use super::service_path;
use crate::{Failure, Output, completers, output, owners};

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
pub(super) struct Limit {
    /// The service.
    #[arg(add = ArgValueCompleter::new(completers::services))]
    name: ServiceName,
    /// Most deliveries at a time on one node, 1 to 10,000.
    #[arg(long, group = "limits", value_parser = clap::value_parser!(u16).range(1..=10_000), value_name = "N")]
    max_concurrency: Option<u16>,
    /// Deliveries at a time on one node that the service can always take, 1 to 10,000.
    #[arg(long, group = "limits", value_parser = clap::value_parser!(u16).range(1..=10_000), value_name = "N")]
    min_concurrency: Option<u16>,
    /// Most deliveries a second from all nodes together, 1 to 100,000.
    #[arg(long, group = "limits", value_parser = clap::value_parser!(u32).range(1..=100_000), value_name = "N")]
    rate: Option<u32>,
    /// Remove the limit on deliveries a second.
    #[arg(long, group = "limits", conflicts_with = "rate")]
    no_rate: bool,
    /// Most messages of one tenant in progress at a time, in the whole cluster, 1 to 10,000.
    #[arg(long, group = "limits", value_parser = clap::value_parser!(u16).range(1..=10_000), value_name = "N")]
    tenant_concurrency: Option<u16>,
    /// Remove the limit on the messages of one tenant.
    #[arg(long, group = "limits", conflicts_with = "tenant_concurrency")]
    no_tenant_concurrency: bool,
}

impl Limit {
    /// The call that reads the service.
    pub(super) fn read_call(&self) -> Call {
        Call::get(service_path(&self.name, ""))
    }

    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Failure> {
        let before: ServiceView = client.send(self.read_call()).await?.json()?;
        if before.delivery.mode == ServiceMode::Topic.into_str() {
            return Err(Failure::Usage(format!(
                "{} is a topic: set the limits of its subscribers",
                self.name
            )));
        }

        let response = client.send(self.change_call()).await?;
        let registered: RegisteredView = response.json()?;
        owners::print_warnings(&registered.warnings);
        if !output.is_table() {
            return output.raw(&response.body);
        }

        let delivery = registered.service.delivery;
        let limit = |most: Option<u32>| most.map_or_else(|| "none".to_owned(), |most| most.to_string());
        output::note(&format!(
            "the limits of {}: max_concurrency {}, rate_per_second {}, tenant_concurrency {}, min_concurrency {}",
            self.name,
            delivery.max_concurrency,
            limit(delivery.rate_per_second),
            limit(delivery.tenant_concurrency.map(u32::from)),
            limit(delivery.min_concurrency.map(u32::from))
        ));
        Ok(())
    }

    fn change_call(&self) -> Call {
        let mut patch = SettingsPatch::default();
        patch.set.delivery.max_concurrency = self.max_concurrency;
        patch.set.delivery.min_concurrency = self.min_concurrency;
        // Unlike `null`, 0 also lifts the rate of a manifest or a registration.
        patch.set.delivery.rate_per_second = if self.no_rate { Some(0) } else { self.rate };
        patch.set.delivery.tenant_concurrency =
            if self.no_tenant_concurrency { Some(0) } else { self.tenant_concurrency };
        Call::patch(service_path(&self.name, "")).json(patch.to_json().to_string())
    }
}
