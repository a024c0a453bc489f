//! `migrate`: brings the database up to date without starting a node.

use std::path::PathBuf;
use std::time::Duration;

use hub_core::error::code;
use hub_node::config::{ServeFlags, file_name};
use hub_node::database::{coded_error, url_of};
use hub_node::error::CodedError;
use hub_storage::postgres::{build_flow_index, prepare};
use message_hub_client::source;
use serde_json::json;

use super::config;
use crate::args::OutputArgs;
use crate::{Failure, Output, time_args};

/// Bring the database at DATABASE_URL up to date. Each node does that when it starts. Use this command if the
/// node's user may not change the tables, or to do it beforehand. Running it again changes nothing.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Configuration file [default: message-hub.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "MESSAGE_HUB_CONFIG", hide_env_values = true, value_parser = file_name())]
    config: Option<PathBuf>,
    /// How long it may take.
    #[arg(long, default_value = "10m", value_parser = time_args::parse_duration, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let flags = ServeFlags { config: args.config, ..ServeFlags::default() };
    let loaded = config::load(&flags)?;
    let Some(url) = &loaded.config.postgres.url else {
        let detail = "there is no database to migrate: set DATABASE_URL";
        return Err(CodedError::new(code::CONFIG, detail).into());
    };
    let deadline = source::instant() + args.timeout;
    let prepared = prepare(url_of(url), deadline).await.map_err(coded_error)?;
    build_flow_index(url_of(url), deadline).await.map_err(coded_error)?;

    let rows = vec![vec![prepared.server.clone(), prepared.applied_migrations.to_string()]];
    let document = json!({"server": prepared.server, "applied": prepared.applied_migrations});
    Output::new(args.output.output).rows(&["POSTGRESQL", "MIGRATIONS APPLIED"], &rows, &document)
}
