//! What `dev` prints: where everything is, what to try, and the running counters.

use std::fmt::Write as _;
use std::time::Duration;

use hub_devtools::demo::Counts;
use hub_devtools::demo_topic::TOPIC;
use hub_devtools::dev_cluster::DevCluster;
use hub_devtools::pluralize;
use hub_types::cluster::ClusterView;

use crate::{Exit, Failure, Output, output};

use crate::args::Format;
use crate::commands::dev::discovery::DevHub;

/// The service that the printed token speaks for.
pub(crate) const SENDER: &str = "operator";

/// How the start went.
pub(crate) struct StartupSummary<'a> {
    pub(crate) hub: &'a DevHub,
    pub(crate) has_demo: bool,
    /// Whether clients find the cluster without variables.
    pub(crate) is_discoverable: bool,
    pub(crate) took: Duration,
}

/// Where everything is, and what to try.
pub(crate) fn print_welcome(
    cluster: &DevCluster,
    view: &ClusterView,
    summary: &StartupSummary,
) -> Result<(), Failure> {
    let count = cluster.nodes().len();
    let are = if count == 1 { "is" } else { "are" };
    let fate = if cluster.is_temporary() { "removed on exit" } else { "kept" };
    let head = format!(
        "{} {are} up after {:.1} s. Data and logs: {} ({fate})\n",
        pluralize(count, "node"),
        summary.took.as_secs_f64(),
        cluster.path().display()
    );
    output::print(head.as_bytes())?;
    let rows: Vec<Vec<String>> = (0..count).filter_map(|position| row(cluster, view, position)).collect();
    Output::new(Format::Table).rows(
        &["NODE", "URL", "PID", "LEADS", "LOG"],
        &rows,
        &serde_json::Value::Null,
    )?;
    output::print(example_commands(cluster, summary)?.as_bytes())
}

fn row(cluster: &DevCluster, view: &ClusterView, position: usize) -> Option<Vec<String>> {
    let node = cluster.nodes().get(position)?;
    let id = cluster.node_id(position)?;
    let leads =
        view.groups.iter().filter(|(_, group)| group.leader == Some(id)).map(|(name, _)| name.into_str());
    Some(vec![
        id.to_string(),
        node.url()?.as_str().trim_end_matches('/').to_owned(),
        node.pid()?.to_string(),
        leads.collect::<Vec<_>>().join(", "),
        node.log().display().to_string(),
    ])
}

fn example_commands(cluster: &DevCluster, summary: &StartupSummary) -> Result<String, Failure> {
    let DevHub { urls, token } = summary.hub;
    let token = Some(token).filter(|token| !token.is_empty());
    let (Some(first), Some(last)) = (urls.first(), urls.last()) else {
        return Err(Failure::Reported(Exit::Failed));
    };
    let (send, kill) = if urls.len() == 1 {
        ("\nSend a message:", "\nKill the node; no accepted message is lost:")
    } else {
        ("\nSend a message through any node:", "\nKill a node and watch the others carry on:")
    };
    // With its path, since the folder of a fresh build is not in the shell's PATH.
    let program = cluster.nodes().first().map(|node| node.program().display().to_string());
    let program = hub_types::shell::quote(&program.unwrap_or_default());
    let mut commands = format!("  {program} cluster status");
    if summary.has_demo {
        commands += &format!("\n  {program} topics get {TOPIC}   # a topic with two subscribers");
    }

    let mut variables = format!("  export MESSAGE_HUB_URL={}", urls.join(","));
    if let Some(token) = token {
        variables += &format!("\n  export MESSAGE_HUB_TOKEN={token}");
    }

    let mut text = String::new();
    let mut put = |line: &str| {
        // Writing to a string cannot fail.
        let _infallible = writeln!(text, "{line}");
    };
    put(send);
    put(&format!(
        "  curl -sS '{last}/api/v1/messages{}' \\",
        if summary.has_demo { "" } else { "?allow_unregistered=true" }
    ));
    if let Some(token) = token {
        put(&format!("    -H 'Authorization: Bearer {token}' \\"));
    }
    put("    -H 'Content-Type: application/json' \\");
    put(&format!(
        "    -d '{{\"sender_service\":\"{SENDER}\",\"target_service\":\"demo\",\"message_type\":\"greeting\",\"content\":{{\"text\":\"hello\"}}}}'"
    ));

    if summary.is_discoverable {
        put("\nThe command line and the SDKs find this cluster by themselves. In another terminal:");
        put(&commands);
        put("\nOther users and other programs need:");
        put(&variables);
    } else {
        put("\nOr by command line, in another terminal:");
        put(&variables);
        put(&commands);
    }

    put(kill);
    // The first node comes last, since the page in the browser comes from it.
    for (position, node) in cluster.nodes().iter().enumerate().rev() {
        put(&format!("  kill -9 {}   # {}", node.pid().unwrap_or(0), node_name(cluster, position)));
    }
    put(&format!("\nIn a browser, with this token: {first}/ui"));
    put(&format!("Every call, to read and to try: {first}/docs"));
    if token.is_none() {
        put("\nACCESS CONTROL IS OFF (--no-auth): every process on this machine may do everything.");
    }
    put("Ctrl-C ends it.\n");
    Ok(text)
}

/// A node by its id, as the other commands and the console call it.
pub(crate) fn node_name(cluster: &DevCluster, position: usize) -> String {
    cluster.node_id(position).map_or_else(|| "a new node".to_owned(), |id| format!("node {id}"))
}

/// The running counters.
pub(crate) fn counters(counts: &Counts) -> String {
    let ledger = &counts.ledger;
    format!(
        "sent {}  accepted {}  delivered {}  waiting {}  duplicates {}  failed {}  (asked again {})",
        counts.sent,
        ledger.accepted,
        ledger.delivered,
        ledger.missing(),
        ledger.duplicates,
        counts.failed,
        counts.repeated,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use hub_devtools::bench::Totals;

    #[test]
    fn counters_are_one_line() {
        let ledger = Totals { accepted: 9, delivered: 7, duplicates: 1, unanswered: 0 };
        let line = counters(&Counts { sent: 10, failed: 1, repeated: 2, ledger });
        assert_eq!(
            line,
            "sent 10  accepted 9  delivered 7  waiting 2  duplicates 1  failed 1  (asked again 2)"
        );
    }
}
