//! `doctor`: checks everything that a node needs. Prints one line for each part, with the cure if something
//! is wrong.

use std::path::{Path, PathBuf};
use std::time::Duration;

use hub_core::port::{Check, CheckStatus};
use hub_node::config::{self, ServeFlags, file_name};
use hub_node::data_folder::Endpoints;
use hub_node::doctor::{Finding, diagnose};
use message_hub_client::Options;
use serde_json::json;

use super::health;
use crate::args::{OutputArgs, read_ca_file};
use crate::{Exit, Failure, Output};

const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Look at everything a node with these settings needs: its folder, its peers, the servers it uses. Nothing
/// is changed. Exit code 1 if a node could not work so.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    flags: Box<ServeFlags>,
    /// Authorities (PEM) that signed the running node's certificate, if you set rest.tls.
    #[arg(long, env = "MESSAGE_HUB_CA_FILE", hide_env_values = true, value_name = "FILE", value_parser = file_name())]
    ca_file: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let authorities = read_ca_file(args.ca_file.as_deref())?;
    let findings: Vec<Finding> = match config::load(&args.flags.inputs()) {
        Ok(loaded) => {
            let doubts = loaded.warnings.iter().map(Finding::from_warning);
            let mut findings: Vec<_> = doubts.chain(diagnose(&loaded.config).await).collect();
            // Otherwise, the node would only repeat what was found.
            if !findings.iter().any(Finding::is_failing) {
                findings.extend(ask_running_node(&loaded.config.node.data, authorities).await);
            }
            findings
        }
        Err(errors) => {
            errors.0.iter().map(|problem| Finding::failing("configuration", problem.code, problem)).collect()
        }
    };
    let row = |one: &Finding| {
        let cure = one.cure.clone().unwrap_or_default();
        vec![one.part.to_owned(), one.status.to_owned(), one.found.clone(), cure]
    };
    let rows: Vec<Vec<String>> = findings.iter().map(row).collect();
    let document = serde_json::to_value(&findings).unwrap_or_else(|_| json!([]));
    Output::new(args.output.output).rows(&["PART", "STATUS", "FOUND", "CURE"], &rows, &document)?;
    if findings.iter().any(Finding::is_failing) { Err(Failure::Reported(Exit::Failed)) } else { Ok(()) }
}

/// Only a running node knows whether its database is the current one and has its control state, whether its
/// writes end, and how far away its peers are.
async fn ask_running_node(folder: &Path, authorities: Option<Vec<u8>>) -> Option<Finding> {
    let url = Endpoints::read(folder)?.rest_url.parse().ok()?;
    let client = Options { urls: vec![url], token: None, timeout: NODE_TIMEOUT, authorities }.build().ok()?;
    let mut checks = health::fetch_checks(&client.one_round()).await?;

    let problems = [
        (Check::STORE, CheckStatus::Failing),
        (Check::PROGRESS, CheckStatus::Failing),
        (Check::CONTROL_COPY, CheckStatus::Degraded),
        (Check::DISTANCE, CheckStatus::Degraded),
    ];
    problems.into_iter().find_map(|(name, status)| {
        let check = checks.remove(name).filter(|check| check.status == status.into_str())?;
        Some(Finding {
            part: "running node",
            status: status.into_str(),
            found: check.detail,
            cure: Some("remove this cause; the node then recovers by itself".to_owned()),
            code: None,
        })
    })
}
