//! `participant`: tests a participant before it takes part in real transactions.

use std::sync::Arc;
use std::time::Duration;

use clap::Subcommand;
use hub_core::parse;
use hub_core::registry::Service;
use hub_devtools::participant_check::{Coordinator, Error, Finding, Options, Restart, run_checks};
use secrecy::{ExposeSecret as _, SecretString};

use crate::arg_parsers::json_text;
use crate::args::OutputArgs;
use crate::{Exit, Failure, Output, note, time_args};

/// Test participants of transactions.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    Check(Check),
}

/// Call a participant as the hub would, and find out what it does wrong.
///
/// The check prepares, commits and rolls back transactions of its own, each with one branch, `check`. Use a
/// participant with test data. The check sees only answers, not whether a repeated call changes the data
/// twice. Exit code 1 if it finds a mistake.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example: message-hub participant check http://127.0.0.1:9001 --restart-command 'systemctl restart bank'"
)]
struct Check {
    /// Base URL of the service, as registered.
    url: String,
    /// Path of the transaction calls, as registered.
    #[arg(long, default_value = Service::TRANSACTIONS_PATH)]
    path: String,
    /// Sign the calls with this secret, as the hub does.
    #[arg(long, env = "MESSAGE_HUB_SIGNING_SECRET", hide_env_values = true, value_name = "whsec_…", value_parser = parse_signing_secret)]
    secret: Option<SecretString>,
    /// Metadata of the transactions, which tells the participant what to do [default: none].
    #[arg(long, value_name = "JSON|@FILE|-")]
    metadata: Option<String>,
    /// Metadata that only this participant gets, as `own_metadata` [default: none].
    #[arg(long, value_name = "JSON|@FILE|-")]
    own_metadata: Option<String>,
    /// Time limit for a call.
    #[arg(long, default_value = "5s", value_parser = time_args::parse_duration, value_name = "DURATION")]
    timeout: Duration,
    /// Shell command that restarts the participant, to test that its vote survives.
    #[arg(long, value_name = "COMMAND")]
    restart_command: Option<String>,
    /// Ask you to restart the participant instead.
    #[arg(long, conflicts_with = "restart_command")]
    restart: bool,
}

/// Reads a signing secret; an empty variable holds none. Refuses anything else, since the calls would go out
/// unsigned.
fn parse_signing_secret(text: &str) -> Result<SecretString, String> {
    use base64::Engine as _;
    let secret = parse::value(text);
    let key =
        base64::engine::general_purpose::STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret));
    if key.is_ok() {
        Ok(secret.into())
    } else {
        Err("is not a signing secret: copy all of it, whsec_ and the base64 after it".to_owned())
    }
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let Command::Check(check) = args.command;
    let json = |name: &str, text: &Option<String>| -> Result<Option<Arc<str>>, Failure> {
        text.as_deref().map(|text| json_text(name, text).map(|json| json.get().into())).transpose()
    };
    let options = Options {
        url: parse::base_url(&check.url).map_err(Failure::Usage)?.to_string(),
        path: check.path.into(),
        secret: check.secret.filter(|secret| !secret.expose_secret().is_empty()),
        metadata: json("--metadata", &check.metadata)?,
        own_metadata: json("--own-metadata", &check.own_metadata)?,
        timeout: check.timeout,
    };
    let by_hand = check.restart.then_some(Restart::Manual);
    let restart = check.restart_command.map(Restart::Command).or(by_hand);
    let hub = Coordinator::new(&options).map_err(to_failure)?;
    let findings = run_checks(&hub, restart.as_ref()).await.map_err(to_failure)?;
    let rows: Vec<Vec<String>> = findings.iter().map(row).collect();
    let document = serde_json::to_value(&findings).map_err(Failure::failed)?;
    Output::new(args.output.output).rows(&["DUTY", "RESULT", "FOUND", "RULE"], &rows, &document)?;
    if restart.is_none() {
        note("not tried: whether a vote outlasts a restart (--restart-command, --restart)");
    }
    if findings.iter().all(|finding| finding.passed) { Ok(()) } else { Err(Failure::Reported(Exit::Failed)) }
}

fn row(finding: &Finding) -> Vec<String> {
    let (result, rule) = if finding.passed { ("ok", "") } else { ("neglected", finding.rule) };
    let found = finding.found.clone().unwrap_or_default();
    vec![finding.duty.name().to_owned(), result.to_owned(), found, rule.to_owned()]
}

fn to_failure(error: Error) -> Failure {
    match error {
        Error::Url(_) => Failure::Usage(error.to_string()),
        error => Failure::failed(error),
    }
}
