//! A target that fails and comes back, on three nodes: its breaker opens on all of them, its messages wait
//! without using up attempts, probes close it, and all of this takes few log entries.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use axum::Router;
use axum::extract::State;
use axum::routing::post;
use hub_core::breaker::{Phase, Record, TransitionReason};
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use hub_test_servers::{Kind, Namespace};
use hyper::{Method, StatusCode};
use serde_json::json;

use crate::support::{DEFAULT_RAFT_PROFILE, Http, TestNode, serve_router, stop_all, three_nodes_with, until};

/// A target that answers 503 until it is well. It counts its calls.
struct FlakyTarget {
    url: String,
    healthy: Arc<AtomicBool>,
    calls: Arc<AtomicUsize>,
    _task: tokio::task::JoinSet<()>,
}

impl FlakyTarget {
    async fn start(healthy: bool) -> anyhow::Result<Self> {
        let healthy = Arc::new(AtomicBool::new(healthy));
        let calls = Arc::<AtomicUsize>::default();
        let take = |State((healthy, calls)): State<(Arc<AtomicBool>, Arc<AtomicUsize>)>| async move {
            calls.fetch_add(1, Ordering::SeqCst);
            if healthy.load(Ordering::SeqCst) { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
        };
        let state = (Arc::clone(&healthy), Arc::clone(&calls));
        let router = Router::new().route("/messages", post(take)).with_state(state);
        let (url, task) = serve_router(router).await?;
        Ok(Self { url, healthy, calls, _task: task })
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }
}

async fn register(http: &Http, url: &str, name: &str, target: &FlakyTarget) -> anyhow::Result<()> {
    let body = json!({"name": name, "url": target.url, "retry": {"base_ms": 50, "max_retries": 100}});
    let (status, answer) = http.post(&format!("{url}/api/v1/services/register"), body).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    Ok(())
}

/// Waits until the node knows the service.
async fn wait_for_service(http: &Http, node: &TestNode, name: &str) -> anyhow::Result<()> {
    until("the service is known", || async {
        let url = format!("{}/api/v1/services/{name}?consistency=stale", node.url);
        let (status, answer) = http.get(&url).await?;
        ensure!(status == StatusCode::OK, "{status}: {answer}");
        Ok(())
    })
    .await
}

/// The breaker as this node has it.
fn record(node: &TestNode, name: &str) -> anyhow::Result<Record> {
    let service: ServiceName = name.parse()?;
    let state = node.node.as_ref().context("stopped")?.control_state();
    let record = state.borrow().breakers.get(&service).map(|record| (**record).clone());
    Ok(record.unwrap_or_default())
}

async fn wait_for(
    nodes: &[TestNode],
    name: &str,
    what: &str,
    holds: impl Fn(&Record) -> bool,
) -> anyhow::Result<()> {
    until(what, || async {
        for node in nodes {
            let record = record(node, name)?;
            ensure!(holds(&record), "node {}: {record:?}", node.id());
        }
        Ok(())
    })
    .await
}

/// How many commands about breakers all nodes together have put in the log, without those that set the
/// defaults.
async fn entries(nodes: &[TestNode], http: &Http) -> anyhow::Result<u64> {
    entries_without(&["defaults"], nodes, http).await
}

async fn entries_without(kinds: &[&str], nodes: &[TestNode], http: &Http) -> anyhow::Result<u64> {
    let mut sum = 0.0;
    for node in nodes {
        let (_, text) = http.get(&format!("{}/metrics", node.url)).await?;
        let text = text.as_str().context("no text")?.to_owned();
        let lines = text.lines().filter(|line| line.starts_with("hub_breaker_log_entries_total{"));
        for line in lines.filter(|line| !kinds.iter().any(|kind| line.contains(&format!("\"{kind}\"")))) {
            sum += line.rsplit(' ').next().context("no value")?.parse::<f64>()?;
        }
    }
    Ok(sum as u64)
}

fn count_events(record: &Record, why: impl Fn(&TransitionReason) -> bool) -> usize {
    record.transitions.iter().filter(|transition| why(&transition.reason)).count()
}

async fn attempts(http: &Http, url: &str, id: &str) -> anyhow::Result<usize> {
    let (status, message) = http.get(&format!("{url}/api/v1/messages/{id}")).await?;
    ensure!(status == StatusCode::OK, "{status}: {message}");
    Ok(message["attempts"].as_array().map_or(0, Vec::len))
}

/// How long a breaker stays open at first.
const OPEN_FOR: Duration = Duration::from_secs(2);

/// Three nodes whose breakers open and probe soon.
async fn three_on(settings: &[(&str, &str)], folder: &Path, http: &Http) -> anyhow::Result<Vec<TestNode>> {
    let timeout = format!("{}s", OPEN_FOR.as_secs());
    let breakers = [("breakers.timeout", timeout.as_str()), ("breakers.threshold", "3")];
    three_nodes_with(folder, http, &[&breakers, settings].concat()).await
}

async fn postgres() -> anyhow::Result<String> {
    Ok(Namespace::on_shared(Kind::Postgres).await?.url().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_opens_the_breaker_everywhere_and_probes_close_it() -> anyhow::Result<()> {
    outage(&[]).await
}

async fn outage(store: &[(&str, &str)]) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let target = FlakyTarget::start(true).await?;
    let mut nodes = three_on(store, folder.path(), &http).await?;
    register(&http, &nodes[0].url, "target", &target).await?;
    for node in &nodes {
        wait_for_service(&http, node, "target").await?;
    }
    for (number, node) in nodes.iter().enumerate() {
        http.send_and_await_delivery(&node.url, "target", number).await?;
    }
    ensure!(entries(&nodes, &http).await? == 0, "deliveries cost entries");

    target.healthy.store(false, Ordering::SeqCst);
    let healthy = target.calls();
    #[expect(clippy::disallowed_methods, reason = "the nodes run in real time")]
    let since = Instant::now();
    let mut ids = Vec::new();
    for number in 0..30 {
        ids.push(http.send(&nodes[number % 3].url, "target", number).await?);
    }
    let votes = |why: &TransitionReason| matches!(why, TransitionReason::Votes { .. });
    wait_for(&nodes, "target", "open", |record| count_events(record, votes) == 1).await?;
    let mut told = entries(&nodes, &http).await?;
    // On a busy machine, it may already be time for the first probe.
    if since.elapsed() >= OPEN_FOR {
        told = entries_without(&["defaults", "ask_probe", "probe_done"], &nodes, &http).await?;
    }
    ensure!(told <= 4, "a trip cost {told} entries");

    // The next delivery is a probe, one at a time. It fails, and the breaker stays open for longer.
    let failed = |why: &TransitionReason| matches!(why, TransitionReason::ProbeFailed);
    wait_for(&nodes, "target", "probed", |record| count_events(record, failed) >= 1).await?;
    let calls = target.calls() - healthy;
    let probes = count_events(&record(&nodes[0], "target")?, failed);
    // Each node stops at its third failure, but deliveries that were already under way are answered, too.
    ensure!(calls <= 3 * (10 + 3) + probes + 1, "{calls} calls and {probes} probes");
    let mut spent = 0;
    for id in &ids {
        spent += attempts(&http, &nodes[0].url, id).await?;
    }
    ensure!(spent <= target.calls() - healthy, "{spent} attempts, {calls} calls");

    target.healthy.store(true, Ordering::SeqCst);
    let closed = |record: &Record| {
        matches!(record.phase, Phase::Closed(_))
            && count_events(record, |why| matches!(why, TransitionReason::ProbesSucceeded)) == 1
    };
    wait_for(&nodes, "target", "closed", closed).await?;
    for id in &ids {
        http.wait_delivered(&nodes[1].url, id).await?;
    }
    stop_all(&mut nodes).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_breaker_with_nothing_to_deliver_costs_no_entries() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let target = FlakyTarget::start(false).await?;
    let mut nodes = three_on(&[], folder.path(), &http).await?;
    register(&http, &nodes[0].url, "target", &target).await?;
    let id = http.send(&nodes[0].url, "target", 0).await?;
    let open = |record: &Record| matches!(record.phase, Phase::Open { .. });
    wait_for(&nodes, "target", "open", open).await?;
    // Every node says until when the message waits.
    until("told", || async {
        for node in &nodes {
            let at = record(node, "target")?.retry_at().context("closed")?;
            let (_, message) = http.get(&format!("{}/api/v1/messages/{id}", node.url)).await?;
            let shown = message["retry_at"].as_str().with_context(|| message.to_string())?;
            ensure!(shown.parse::<Timestamp>()? >= at, "{message}, open until {at}");
        }
        Ok(())
    })
    .await?;
    let (status, answer) =
        http.call(Method::DELETE, &format!("{}/api/v1/messages/{id}", nodes[0].url), None).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    let before = (entries(&nodes, &http).await?, record(&nodes[0], "target")?.epoch);
    let retry_at = record(&nodes[0], "target")?.retry_at().context("closed")?;
    // The time of the probe passes, and a second more.
    until("time", || async {
        let state = nodes[0].node.as_ref().context("stopped")?.now();
        ensure!(state > retry_at.plus(Duration::from_secs(1)), "{state}");
        Ok(())
    })
    .await?;
    let after = (entries(&nodes, &http).await?, record(&nodes[0], "target")?.epoch);
    ensure!(before == after, "{before:?} became {after:?}");
    // The next message is the probe.
    target.healthy.store(true, Ordering::SeqCst);
    let id = http.send(&nodes[1].url, "target", 1).await?;
    http.wait_delivered(&nodes[2].url, &id).await?;
    stop_all(&mut nodes).await;
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_outage_opens_and_closes_the_breaker_where_every_node_delivers() -> anyhow::Result<()> {
        outage(&[("postgres.url", &postgres().await?)]).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_outage_opens_and_closes_the_breaker_with_a_broker() -> anyhow::Result<()> {
        let url = postgres().await?;
        let amqp = Namespace::on_shared(Kind::RabbitMq).await?.url().to_owned();
        outage(&[("postgres.url", &url), ("rabbitmq.url", &amqp), ("rabbitmq.queue_prefix", "breakers")])
            .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn without_a_majority_an_open_breaker_stays_open_and_the_node_tries_by_itself() -> anyhow::Result<()>
    {
        let folder = tempfile::tempdir()?;
        let http = Http::new();
        let target = FlakyTarget::start(false).await?;
        let url = postgres().await?;
        let settings = [("postgres.url", url.as_str()), DEFAULT_RAFT_PROFILE];
        let mut nodes = three_on(&settings, folder.path(), &http).await?;
        register(&http, &nodes[0].url, "target", &target).await?;
        let mut ids = Vec::new();
        for node in &nodes {
            wait_for_service(&http, node, "target").await?;
            for number in 0..4 {
                ids.push(http.send(&node.url, "target", number).await?);
            }
        }
        let open = |record: &Record| matches!(record.phase, Phase::Open { .. });
        wait_for(&nodes, "target", "open", open).await?;
        let last = nodes.pop().context("three nodes")?;
        for node in &mut nodes {
            node.fail().await;
        }
        target.healthy.store(true, Ordering::SeqCst);
        // One message at a time, and another only after the reset timeout.
        let before = target.calls();
        until("tries", || async {
            ensure!(target.calls() >= before + 2, "{} tries", target.calls() - before);
            Ok(())
        })
        .await?;
        let record = record(&last, "target")?;
        ensure!(!matches!(record.phase, Phase::Closed(_)), "{record:?}");
        let mut last = last;
        let mut delivered = 0;
        for id in &ids {
            let (_, message) = http.get(&format!("{}/api/v1/messages/{id}", last.url)).await?;
            delivered += usize::from(message["status"] == "delivered");
        }
        ensure!((1..=6).contains(&delivered), "{delivered} delivered");
        last.fail().await;
        Ok(())
    }
}
