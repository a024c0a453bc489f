//! `services secret`: the secret that signs deliveries.

use bytes::Bytes;
use clap::Subcommand;
use message_hub_client::Call;

use super::{Name, service_path};
use crate::output::{self, Column};
use crate::{Failure, Output};

/// Change the secret that signs deliveries to a service.
#[derive(Debug, clap::Args)]
pub(super) struct Secret {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Make a new secret and show it once. Deliveries are also signed with the old one for another 24 hours.
    Rotate(Name),
}

const ITEM: &[Column] =
    &[("secret", "/secret"), ("old one valid until", "/previous_valid_until"), ("revision", "/revision")];

impl Secret {
    pub(super) fn call(&self) -> Call {
        let Command::Rotate(service) = &self.command;
        Call::post(service_path(&service.name, "/secret/rotate"))
    }
}

pub(super) fn show(output: Output, body: &Bytes) -> Result<(), Failure> {
    output.item(body, ITEM)?;
    output::note("the secret is shown only now: give it to the service before the old one expires");
    Ok(())
}
