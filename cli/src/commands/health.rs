//! `health`: asks nodes whether they take traffic. For scripts, and for probes that can only run a command.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use hub_types::cluster::CheckView;
use hub_types::health::HealthReport;
use hub_types::shell::one_line;
use message_hub_client::{Call, Client};
use serde_json::json;

use crate::args::ClientArgs;
use crate::{Exit, Failure, Output};

/// Ask whether a node takes traffic; with several addresses, whether each of them does.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Ask only whether the node is alive; it also is while it waits for other nodes.
    #[arg(long)]
    live: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The status of a node that takes traffic although a check is not in order.
const DEGRADED: &str = "degraded";

/// How long to wait for the reason. The status is known already, and a probe has little time.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node says about itself.
struct NodeStatus {
    /// For programs.
    status: String,
    /// For people: also says why the node is degraded.
    text: String,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let path = if args.live { "/livez" } else { "/readyz" };
    let client = args.client.client()?;
    if client.urls().len() > 1 {
        return check_all(&args, &client, path).await;
    }
    let output = args.client.output();
    let NodeStatus { status, text } = fetch_status(&client, output, path).await?;
    output.rows(&[], &[vec![text]], &json!({ "status": status }))
}

async fn fetch_status(client: &Client, output: Output, path: &str) -> Result<NodeStatus, Failure> {
    let response = client.send(Call::get(path)).await?;
    let status = String::from_utf8_lossy(&response.body).trim().to_owned();
    let why = if status == DEGRADED && output.is_table() { degraded_reason(client).await } else { None };
    let text = why.map_or_else(|| status.clone(), |why| format!("{status}: {why}"));
    Ok(NodeStatus { status, text })
}

/// The checks of a node by their names; `None` if it does not answer.
pub(crate) async fn fetch_checks(client: &Client) -> Option<BTreeMap<String, CheckView>> {
    let health: HealthReport = client.send(Call::get("/health")).await.ok()?.json().ok()?;
    Some(health.checks)
}

/// Why a node is degraded; `None` if it no longer is, or does not answer again.
async fn degraded_reason(client: &Client) -> Option<String> {
    let checks = fetch_checks(&client.within(REASON_TIMEOUT)).await?;
    let degraded = checks.into_iter().filter(|(_, check)| check.status == DEGRADED);
    let reasons: Vec<String> = degraded.map(|(name, check)| format!("{name}: {}", check.detail)).collect();
    (!reasons.is_empty()).then(|| one_line(&reasons.join("; ")))
}

/// Why a node takes no traffic, on one line for a table.
fn failure_line(failure: &Failure) -> String {
    one_line(&failure.to_string())
}

/// Asks all nodes. Ends with the exit code of the first that takes no traffic.
async fn check_all(args: &Args, client: &Client, path: &str) -> Result<(), Failure> {
    let output = args.client.output();
    let requests = client.urls().iter().map(|url| async move {
        let result = fetch_status(&client.only(url.clone()), output, path).await;
        (url.as_str().trim_end_matches('/').to_owned(), result)
    });
    let mut rows = Vec::new();
    let mut nodes = Vec::new();
    let mut exit = Exit::Ok;
    for (url, result) in join_all(requests).await {
        if let (Exit::Ok, Err(failure)) = (exit, &result) {
            exit = failure.exit();
        }
        let is_ok = result.is_ok();
        let NodeStatus { status, text } = result.unwrap_or_else(|failure| {
            let trouble = failure_line(&failure);
            NodeStatus { status: trouble.clone(), text: trouble }
        });
        nodes.push(json!({ "url": url, "ok": is_ok, "status": status }));
        rows.push(vec![url, text]);
    }
    output.rows(&["NODE", "STATUS"], &rows, &json!({ "nodes": nodes }))?;
    if exit == Exit::Ok { Ok(()) } else { Err(Failure::Reported(exit)) }
}

#[cfg(test)]
mod tests {
    use message_hub_client::{Error, Problem};

    use super::*;

    #[test]
    fn the_parts_of_a_problem_stay_apart_in_a_cell() {
        let body =
            br#"{"code":"HUB-1401","title":"Not ready","detail":"waits for\nnode 2","retry_after_ms":1000,
            "trace_id":"ab"}"#;
        let failure = Failure::from(Error::Refused(Box::new(Problem::parse(503, body))));
        assert_eq!(
            failure_line(&failure),
            "HUB-1401: Not ready: waits for node 2; try again after 1 s; trace id: ab"
        );
    }
}
