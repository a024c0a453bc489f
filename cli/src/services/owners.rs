//! Who has set the settings of a service: shows that, and gives an operator's settings back with
//! `services unset`.

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap_complete::ArgValueCompleter;
use hub_core::id::ServiceName;
use hub_types::service_settings::{Setting, SettingsPatch};
use message_hub_client::{Answer, Call};
use serde_json::{Value, json};

use super::register::note_warnings;
use super::service_path;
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
    #[arg(required = true, value_name = "SETTING", hide_possible_values = true, value_parser = setting_parser())]
    settings: Vec<Setting>,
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
