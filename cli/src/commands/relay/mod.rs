//! `relay`: sends the rows of an application's outbox table to the hub, until it is stopped.

mod batch;
mod broken_json;
mod entry;
mod error;
mod monitor;
mod round;
mod saga;
mod sender;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use error::RoundError;
use hub_core::id::ServiceName;
use hub_node::config::file_name;
use hub_node_workers::lifecycle::Signals;
use hub_storage::outgoing::Database;
use monitor::Monitor;
use round::{Relay, RoundOutcome};
use secrecy::SecretString;
use tokio::time::{sleep, timeout};

use crate::args::ClientArgs;
use crate::batch_policy::DEFAULT_BACKOFF;
use crate::daemon::{self, OnRefusedToken, Reporter, STOP_TIMEOUT};
use crate::{Failure, output};

/// How long to wait after a round that has found no row.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The first report should name the table. A relay without a database reports after this time all the same.
const FIRST_SUMMARY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The application's database: postgres://…, sqlite:///FILE, or the path of a file.
    #[arg(
        long,
        env = "MESSAGE_HUB_RELAY_DATABASE",
        hide_env_values = true,
        value_name = "URL",
        required_unless_present = "database_file"
    )]
    database: Option<SecretString>,
    /// A file that holds that URL; it takes precedence.
    #[arg(long, value_name = "FILE", value_parser = file_name())]
    database_file: Option<PathBuf>,
    /// The sender of rows that name none [default: the service of the token]
    #[arg(long, value_name = "SERVICE")]
    sender: Option<ServiceName>,
    /// Serve /metrics, /livez and /readyz at this address, such as 0.0.0.0:9464.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Only print the SQL that creates the table. Connects to nothing.
    #[arg(long)]
    print_schema: bool,
    #[command(flatten)]
    client: ClientArgs,
}

impl Args {
    fn database(&self) -> Result<Database, Failure> {
        let (option, url) =
            daemon::server_url("--database", self.database.as_ref(), self.database_file.as_deref())?;
        Database::parse(url).map_err(|detail| Failure::Usage(format!("{option}: {detail}")))
    }
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let database = args.database()?;
    if args.print_schema {
        return args.client.output().text("schema", database.schema().trim_end());
    }

    for name in database.ignored_parameters() {
        let is_schema = matches!(name.as_str(), "schema" | "search_path" | "currentSchema");
        let cure = if is_schema { ": write options=-csearch_path=NAME" } else { "" };
        output::note(&format!("warning: the parameter {name} is not supported, and has no effect{cure}"));
    }

    let signals = Signals::catch().map_err(Failure::failed)?;
    let monitor = Arc::new(Monitor::new().map_err(Failure::failed)?);
    // The relay repeats a request in its next round, so that a standby gets a turn.
    let client = args.client.client()?.one_round().telling(|_| {});
    let reported = Arc::clone(&monitor);
    let reporter = Arc::new(Reporter::new(&client, args.sender.clone(), move || reported.report())?);
    let relay = Relay::new(database, client, args.sender, Arc::clone(&monitor), Arc::clone(&reporter));

    let on_refusal = OnRefusedToken::choose(args.listen, &args.client)?;

    let reporting = async {
        let _ = timeout(FIRST_SUMMARY_TIMEOUT, monitor.first_summary()).await;
        reporter.run().await
    };
    let relaying = Box::pin(async {
        tokio::select! {
            result = relay_until_stopped(relay, &monitor, signals, on_refusal) => result?,
            never = reporting => match never {},
        }
        reporter.report_stop().await;
        Ok(())
    });

    monitor.probes().serve_during(args.listen, relaying).await
}

async fn relay_until_stopped(
    mut relay: Relay,
    monitor: &Monitor,
    mut signals: Signals,
    mut on_refusal: OnRefusedToken,
) -> Result<(), Failure> {
    loop {
        let mut round = Box::pin(relay.round());
        let result = tokio::select! {
            result = &mut round => result,
            _ = signals.next() => {
                if !matches!(timeout(STOP_TIMEOUT, round).await, Ok(Ok(_))) {
                    output::note("the last round has not finished: its rows stay in the table");
                }
                return Ok(());
            }
        };

        let pause = match result {
            Ok(RoundOutcome { has_progress, fault }) => {
                on_refusal = on_refusal.after_success();
                match fault {
                    Some(fault) => monitor.health.record_failure(&format!("retrying every second: {fault}")),
                    None => monitor.health.record_success("relaying hub_outgoing"),
                }
                if has_progress { Duration::ZERO } else { POLL_INTERVAL }
            }
            Err(RoundError::Token(error)) if on_refusal != OnRefusedToken::Retry => return Err(error.into()),
            Err(error) => {
                monitor.health.record_failure(&format!("retrying every second: {error}"));
                DEFAULT_BACKOFF
            }
        };

        tokio::select! {
            () = sleep(pause) => {}
            _ = signals.next() => return Ok(()),
        }
    }
}
