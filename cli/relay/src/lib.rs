//! The relay, which sends the rows of an application's outbox table to the hub.

mod batch;
mod broken_json;
mod entry;
mod error;
mod monitor;
mod round;
mod saga;
mod sender;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use error::RoundError;
use hub_daemon::{Error, OnRefusedToken, Options, Reporter, STOP_TIMEOUT};
use hub_storage::outgoing::Database;
use message_hub_client::batch::DEFAULT_BACKOFF;
use monitor::Monitor;
use round::{Relay, RoundOutcome};
use tokio::time::{sleep, timeout};

/// How long to wait after a round that has found no row.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The first report should name the table. A relay without a database reports after this time all the same.
const FIRST_SUMMARY_TIMEOUT: Duration = Duration::from_secs(5);

/// Relays rows until `stop` completes.
pub async fn run(database: Database, options: Options, stop: impl Future<Output = ()>) -> Result<(), Error> {
    let monitor = Arc::new(Monitor::new(options.log)?);
    let reported = Arc::clone(&monitor);
    let reporter = Arc::new(Reporter::new(&options, move || reported.report())?);
    // The relay repeats a request in its next round, so that a standby gets a turn.
    let client = options.client.one_round();
    let relay =
        Relay::new(database, client, options.sender.clone(), Arc::clone(&monitor), Arc::clone(&reporter));

    let reporting = async {
        let _ = timeout(FIRST_SUMMARY_TIMEOUT, monitor.first_summary()).await;
        reporter.run().await
    };
    let relaying = Box::pin(async {
        tokio::select! {
            result = relay_until_stopped(relay, &monitor, &options, stop) => result?,
            never = reporting => match never {},
        }
        reporter.report_stop().await;
        Ok(())
    });

    monitor.probes().serve_during(&options, relaying).await
}

async fn relay_until_stopped(
    mut relay: Relay,
    monitor: &Monitor,
    options: &Options,
    stop: impl Future<Output = ()>,
) -> Result<(), Error> {
    let mut stop = pin!(stop);
    let mut on_refusal = OnRefusedToken::choose(options);

    loop {
        let mut round = Box::pin(relay.round());
        let result = tokio::select! {
            result = &mut round => result,
            () = &mut stop => {
                if !matches!(timeout(STOP_TIMEOUT, round).await, Ok(Ok(_))) {
                    (options.log)("the last round has not finished: its rows stay in the table");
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
            () = &mut stop => return Ok(()),
        }
    }
}
