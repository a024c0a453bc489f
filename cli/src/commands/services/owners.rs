//! Who has set the settings of a service: shows that, and gives an operator's settings back with
//! `services unset`.

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap_complete::ArgValueCompleter;
use hub_core::id::{InstanceId, ServiceName};
use hub_types::service::{Setting, SettingsPatch};
use message_hub_client::{Answer, Call, Client};
use serde_json::{Value, json};

use super::existing::ExistingService;
use super::register::note_warnings;
use super::{INSTANCES, REGISTER, service_path};
use crate::output::Column;
use crate::{Failure, Output, completers, output};

const COLUMNS: &[Column] = &[("SETTING", "/setting"), ("VALUE", "/value"), ("SET BY", "/owner")];

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  message-hub services unset demo delivery.max_concurrency")]
pub(super) struct Unset {
    /// The service.
    #[arg(add = ArgValueCompleter::new(completers::services))]
    name: ServiceName,
    /// The settings, as `services get` lists them.
    #[arg(required_unless_present = "weight", value_name = "SETTING", hide_possible_values = true, value_parser = setting_parser())]
    settings: Vec<Setting>,
    /// The weight of this instance instead.
    #[arg(long, value_name = "ID", conflicts_with = "settings")]
    pub(super) weight: Option<InstanceId>,
}

fn setting_parser() -> impl clap::builder::TypedValueParser<Value = Setting> {
    PossibleValuesParser::new(Setting::ALL.iter().map(|setting| setting.name())).try_map(|name| name.parse())
}

impl Unset {
    pub(super) fn call(&self) -> Call {
        let patch =
            SettingsPatch { unset: self.settings.iter().copied().collect(), ..SettingsPatch::default() };
        Call::patch(service_path(&self.name, "")).json(patch.to_json().to_string())
    }

    /// Gives back the weight of an instance, and shows the instances as they are then.
    pub(super) async fn give_back_weight(
        &self,
        client: &Client,
        output: Output,
        id: &InstanceId,
    ) -> Result<(), Failure> {
        let name = &self.name;
        let view = ExistingService::parse(client.send(Call::get(service_path(name, ""))).await?)?.view;
        let instance = view.instances.iter().find(|instance| instance.id == id.as_str());
        let instance = instance.ok_or_else(|| Failure::Usage(format!("{name} has no instance {id}")))?;

        let body = json!({"name": name, "instances": [{"id": id, "url": instance.url, "weight": null}]});
        let response = client.send(Call::post(REGISTER).json(body.to_string())).await?;
        if !output.is_table() {
            return output.raw(&response.body);
        }
        output::print_list(&output::parse(&response.body)?, "/service/instances", INSTANCES)
    }

    /// Shows the values that apply now.
    pub(super) fn show(&self, output: Output, response: &Answer) -> Result<(), Failure> {
        let registered = output::parse(&response.body)?;
        note_warnings(&registered);
        if !output.is_table() {
            return output.raw(&response.body);
        }
        print_settings(&registered["service"], self.settings.iter().map(|setting| setting.name()))
    }
}

/// Lists the settings that have an owner, if there are any.
pub(super) fn print_owned(service: &Value) -> Result<(), Failure> {
    match service["owners"].as_object().filter(|owners| !owners.is_empty()) {
        Some(owners) => print_settings(service, owners.keys().map(String::as_str)),
        None => Ok(()),
    }
}

fn print_settings<'a>(service: &Value, names: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    let row = |name: &str| {
        let value = name.split('.').fold(service, |object, key| &object[key]);
        json!({"setting": name, "value": value, "owner": service["owners"][name].as_str().unwrap_or("default")})
    };
    output::print_list(&names.map(row).collect(), "", COLUMNS)
}
