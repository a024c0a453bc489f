//! Who has set the settings of a service: shows that, and gives an operator's settings back with
//! `services unset`.

use std::collections::BTreeMap;

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap_complete::ArgValueCompleter;
use hub_core::id::{InstanceId, ServiceName};
use hub_types::service::{RegisteredView, ServiceView, Setting, SettingsPatch};
use message_hub_client::{Answer, Call, Client};
use serde_json::{Value, json};

use super::view::print_instances;
use super::{REGISTER, service_path};
use crate::output::{self, Column, joined, json_cell};
use crate::owners::print_warnings;
use crate::{Failure, Output, completers};

struct SettingRow {
    name: String,
    value: String,
    owner: String,
}

const COLUMNS: &[Column<SettingRow>] = &[
    ("SETTING", |row| row.name.clone()),
    ("VALUE", |row| row.value.clone()),
    ("SET BY", |row| row.owner.clone()),
];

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
        let view: ServiceView = client.send(Call::get(service_path(name, ""))).await?.json()?;
        let instance = view.instances.iter().find(|instance| instance.id == id.as_str());
        let instance = instance.ok_or_else(|| Failure::Usage(format!("{name} has no instance {id}")))?;

        let body = json!({"name": name, "instances": [{"id": id, "url": instance.url, "weight": null}]});
        let response = client.send(Call::post(REGISTER).json(body.to_string())).await?;
        if !output.is_table() {
            return output.raw(&response.body);
        }
        print_instances(&response.json::<RegisteredView>()?.service)
    }

    /// Shows the values that apply now.
    pub(super) fn show(&self, output: Output, response: &Answer) -> Result<(), Failure> {
        let registered: RegisteredView = response.json()?;
        print_warnings(&registered.warnings);
        if !output.is_table() {
            return output.raw(&response.body);
        }
        print_settings(&registered.service, self.settings.iter().map(|setting| setting.name()))
    }
}

/// Lists the settings that have an owner, if there are any.
pub(super) fn print_owned(service: &ServiceView) -> Result<(), Failure> {
    print_settings(service, service.owners.iter().flat_map(BTreeMap::keys).map(String::as_str))
}

/// The hub names settings by their place in the JSON of a service, such as `retry.cap_ms`.
fn print_settings<'a>(service: &ServiceView, names: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    // Metadata can be JSON that `Value` cannot hold, such as `1e400`.
    let mut fields = json!(ServiceView { metadata: None, overridden: BTreeMap::new(), ..service.clone() });
    fields[Setting::Metadata.name()] = json_cell(service.metadata.as_deref()).into();

    let row = |name: &str| {
        let owner = service.owners.as_ref().and_then(|owners| owners.get(name));
        SettingRow {
            name: name.to_owned(),
            value: value_cell(name.split('.').fold(&fields, |object, key| &object[key])),
            owner: owner.map_or("default", String::as_str).to_owned(),
        }
    };
    output::print_list(&names.map(row).collect::<Vec<_>>(), COLUMNS)
}

fn value_cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => joined(items.iter().map(value_cell)),
        other => other.to_string(),
    }
}
