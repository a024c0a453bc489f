//! Steps that many tests share: sending messages, waiting for them, checking the ledger, and reading metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::client::Client;
use crate::cluster::{Cluster, RestEndpoint};
use crate::ledger::{Expectation, Ledger, LedgerReport};
use crate::load::Load;
use crate::receiver::Receiver;
use crate::wait;

/// Time limit until everything due has arrived. Leases of killed nodes have to expire first.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(150);

/// Time limit until a load has reached a count.
pub const LOAD_TIMEOUT: Duration = Duration::from_secs(150);

/// Two services at one receiver.
pub const TARGETS: [&str; 2] = ["target-a", "target-b"];

/// Text that needs no escapes in JSON, and that fills logs and disks with its full size.
#[must_use]
pub fn incompressible_text(bytes: usize) -> String {
    let ascii = SmallRng::seed_from_u64(0).random_iter::<u8>().map(|byte| char::from(byte >> 1));
    ascii.filter(|symbol| symbol.is_ascii_graphic() && !matches!(symbol, '"' | '\\')).take(bytes).collect()
}

/// Registers [`TARGETS`] at a new receiver.
pub async fn receiver(cluster: &Cluster, delay: Duration) -> anyhow::Result<Receiver> {
    let receiver = Receiver::start(delay).await?;
    for target in TARGETS {
        cluster.register(target, &receiver.url()).await?;
    }
    Ok(receiver)
}

/// Waits until this many messages are accepted.
pub async fn accepted(ledger: &Ledger, count: usize) -> anyhow::Result<()> {
    wait::until(&format!("{count} messages are accepted"), LOAD_TIMEOUT, async || {
        if let Err(unexpected) = ledger.check_no_unexpected() {
            return Ok(Some(Err(unexpected)));
        }
        anyhow::ensure!(ledger.accepted() >= count, "{} are", ledger.accepted());
        Ok(Some(Ok(())))
    })
    .await?
}

/// Waits until everything due has arrived. Returns the balance.
pub async fn delivered(ledger: &Ledger, receiver: &Receiver) -> anyhow::Result<LedgerReport> {
    wait::until("everything due has arrived", DELIVERY_TIMEOUT, async || {
        let balance = ledger.report(&[receiver]);
        let missing = balance.missing.len();
        let example = balance.missing.first().cloned();
        anyhow::ensure!(missing == 0, "{missing} of {} are missing, for example {example:?}", balance.due);
        Ok(Some(balance))
    })
    .await
}

/// Waits until each message whose cancellation has an unknown outcome has arrived, or is cancelled.
pub async fn arrived_or_cancelled(
    cluster: &Cluster<impl RestEndpoint>,
    ledger: &Ledger,
    receiver: &Receiver,
) -> anyhow::Result<()> {
    let url = cluster.urls()?.first().cloned().context("a node")?;
    wait::until("what has not arrived is cancelled", DELIVERY_TIMEOUT, async || {
        for id in ledger.report(&[receiver]).undecided {
            let status = status(&cluster.client, &url, &id).await?;
            anyhow::ensure!(status.as_deref() == Some("cancelled"), "{id} is {status:?}");
        }
        Ok(Some(()))
    })
    .await
}

/// The status of every promised message: `None` for one that no longer exists.
pub async fn statuses(
    cluster: &Cluster<impl RestEndpoint>,
    ledger: &Ledger,
) -> anyhow::Result<BTreeMap<String, (Expectation, Option<String>)>> {
    let urls = cluster.urls()?;
    let lookups = ledger.expectations().into_iter().enumerate().map(|(index, (id, expectation))| {
        let url = urls.get(index % urls.len()).cloned().unwrap_or_default();
        let client = cluster.client.clone();
        async move {
            let status = status(&client, &url, &id).await?;
            anyhow::Ok((id, (expectation, status)))
        }
    });
    stream::iter(lookups).buffer_unordered(64).try_collect().await
}

async fn status(client: &Client, url: &str, id: &str) -> anyhow::Result<Option<String>> {
    wait::until("a fresh read", Duration::from_secs(30), async || {
        let response = client.get(&format!("{url}/api/v1/messages/{id}")).await?;
        if response.status == 404 {
            return Ok(Some(None));
        }
        Ok(Some(Some(response.success()?.text("status")?.to_owned())))
    })
    .await
}

/// Promised messages that no longer exist, and promised cancellations that were not kept.
pub fn lost(statuses: &BTreeMap<String, (Expectation, Option<String>)>) -> Vec<String> {
    let lost = statuses.iter().filter(|(_, (expectation, status))| match status.as_deref() {
        None => true,
        Some(status) => {
            matches!(expectation, Expectation::Never | Expectation::Cancelled) && status != "cancelled"
        }
    });
    lost.map(|(id, (expectation, status))| format!("{id}: {expectation:?}, {status:?}")).collect()
}

/// Checks that no promised message is lost.
pub async fn nothing_is_lost(cluster: &Cluster<impl RestEndpoint>, ledger: &Ledger) -> anyhow::Result<()> {
    let statuses = statuses(cluster, ledger).await?;
    let lost = lost(&statuses);
    let few = lost.iter().take(5).collect::<Vec<_>>();
    anyhow::ensure!(lost.is_empty(), "{} of {} are lost: {few:#?}", lost.len(), statuses.len());
    Ok(())
}

/// Ends the load, and checks every promise.
pub async fn finish_and_verify(
    cluster: &Cluster<impl RestEndpoint>,
    load: Load,
    ledger: &Ledger,
    receiver: &Receiver,
) -> anyhow::Result<()> {
    load.finish().await;
    ledger.check_no_unexpected()?;
    delivered(ledger, receiver).await?;
    arrived_or_cancelled(cluster, ledger, receiver).await?;
    nothing_is_lost(cluster, ledger).await
}

/// Sends messages one after another through one node. Returns the answers to those that were not accepted.
pub async fn send_some(
    cluster: &Cluster,
    node: usize,
    count: usize,
    ledger: &Arc<Ledger>,
) -> anyhow::Result<Vec<(u16, Value)>> {
    let url = cluster.urls()?.get(node).cloned().context("no such node")?;
    let mut refused = Vec::new();
    for number in 0..count {
        let body = json!({
            "target_service": TARGETS.first().copied().unwrap_or_default(),
            "message_type": "chaos.some",
            "content": { "number": number },
        });
        let Ok(response) = cluster.client.post(&format!("{url}/api/v1/messages"), &body).await else {
            refused.push((0, Value::Null));
            continue;
        };
        if response.is_success() {
            ledger.set_expectation(response.text("id")?, Expectation::Arrives);
        } else {
            refused.push((response.status, response.body));
        }
    }
    Ok(refused)
}

/// Made once, because a debug build takes longer to make it than to send it.
static MEGABYTE: LazyLock<String> = LazyLock::new(|| incompressible_text(1_000_000));

/// Sends a message of a megabyte. A repeat of its key makes only the log grow.
pub async fn send_megabyte(
    cluster: &Cluster,
    node: usize,
    target: &str,
    key: &str,
) -> anyhow::Result<String> {
    let url = cluster.urls()?.get(node).cloned().context("no such node")?;
    let content = &*MEGABYTE;
    let body = format!(
        r#"{{"target_service":"{target}","message_type":"chaos.large","idempotency_key":"{key}","content":"{content}"}}"#
    );
    wait::until("a large message is accepted", LOAD_TIMEOUT, async || {
        let response =
            cluster.client.post_text(&format!("{url}/api/v1/messages"), body.clone()).await?.success()?;
        Ok(Some(response.text("id")?.to_owned()))
    })
    .await
}

/// The value of a node's metric, given with its labels.
pub async fn metric(cluster: &Cluster, node: usize, series: &str) -> anyhow::Result<f64> {
    value_of(&metrics(cluster, node).await?, series)
}

/// All metrics of a node, as text.
pub async fn metrics(cluster: &Cluster, node: usize) -> anyhow::Result<String> {
    let url = cluster.urls()?.get(node).cloned().context("no such node")?;
    let response = cluster.client.get(&format!("{url}/metrics")).await?.success()?;
    Ok(response.body.as_str().context("metrics are text")?.to_owned())
}

/// The value of one series among these metrics.
pub fn value_of(metrics: &str, series: &str) -> anyhow::Result<f64> {
    let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("no {series}"))?.parse()?)
}

/// A time in a response, as seconds since 1970.
pub fn unix_second(time: &Value) -> anyhow::Result<i64> {
    Ok(time.as_str().context("a time")?.parse::<jiff::Timestamp>()?.as_second())
}
