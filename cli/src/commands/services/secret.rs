//! `services secret`: the secret that signs deliveries.

use clap::Subcommand;
use hub_types::service::{SecretInput, SecretView};
use message_hub_client::{Answer, Call};
use serde_json::{Map, Value, json};

use super::{Name, service_path};
use crate::output::{self, Column, optional};
use crate::{Failure, Output, arg_parsers};

/// Change the secret that signs deliveries to a service.
#[derive(Debug, clap::Args)]
pub(super) struct Secret {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Make a new secret and show it once. Deliveries are also signed with the old one for another 24 hours.
    Rotate {
        #[command(flatten)]
        service: Name,
        /// Take the secret from this file instead: base64 of 24 to 64 bytes; - reads standard input.
        #[arg(long, value_name = "FILE|-", value_hint = clap::ValueHint::FilePath)]
        secret_file: Option<String>,
    },
}

const ITEM: &[Column<SecretView>] = &[
    ("secret", |view| view.secret.clone()),
    ("old one valid until", |view| optional(view.previous_valid_until)),
    ("revision", |view| view.revision.to_string()),
];

impl Secret {
    pub(super) fn call(&self) -> Result<Call, Failure> {
        let Command::Rotate { service, secret_file } = &self.command;
        let call = Call::post(service_path(&service.name, "/secret/rotate"));
        let Some(file) = secret_file else { return Ok(call) };
        let input = SecretInput { signing_secret: Some(arg_parsers::file_or_stdin(file)?) };
        Ok(call.json(json!(input).to_string()))
    }

    /// Prints the secret only if the hub has made it.
    pub(super) fn show(&self, output: Output, response: &Answer) -> Result<(), Failure> {
        if let Command::Rotate { secret_file: None, .. } = self.command {
            output.item(&response.body, ITEM)?;
            output::note("the secret is shown only now: give it to the service before the old one expires");
            return Ok(());
        }
        if output.is_table() {
            return output::print_item(&SecretView { secret: String::new(), ..response.json()? }, ITEM);
        }

        let mut fields: Map<String, Value> = response.json()?;
        fields.remove("secret");
        output.raw(&Value::from(fields).to_string().into())
    }
}
