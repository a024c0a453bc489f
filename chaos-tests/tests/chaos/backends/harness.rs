//! Three hubs, their servers, a receiver, a load and its ledger, with the checks after each fault and at the
//! end.

use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::load::Load;
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::servers::{ServerSet, Servers};
use hub_chaos_tests::support::{TARGETS, accepted, arrived_or_cancelled, delivered, receiver};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{sizes, wait};
use hyper::Method;
use serde_json::{Value, json};

/// How long the receiver takes to answer, so that deliveries are under way at any moment.
pub(crate) const FAST_RESPONSE: Duration = Duration::from_millis(50);

/// The same, but long enough for messages to pile up. A delivery may take longer than this.
pub(crate) const SLOW_RESPONSE: Duration = Duration::from_millis(1_500);

/// Time limit until a hub works again after a fault, however many messages are ahead in the queue.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);

/// Time limit until all accepted messages have ended, for each round of faults.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(240);

/// How many batches were sent: each has its own key.
static BATCHES: AtomicU64 = AtomicU64::new(0);

/// Counts the targets whose counters are wrong.
const MISCOUNTED_SQL: &str = "SELECT count(*) FROM (SELECT target, sum(depth) AS depth, sum(in_flight) AS held, \
     sum(accepted_total) AS taken FROM backlog GROUP BY target) b FULL JOIN \
    (SELECT target, count(*) AS depth, count(owner) AS held FROM deliveries GROUP BY target) d USING (target) FULL JOIN \
    (SELECT target_service AS target, count(*) AS taken FROM messages GROUP BY target_service) m USING (target) \
    WHERE coalesce(b.depth, 0) <> coalesce(d.depth, 0) OR coalesce(b.held, 0) <> coalesce(d.held, 0) \
     OR coalesce(b.taken, 0) <> coalesce(m.taken, 0)";

/// How attempts ended, and how often.
const OUTCOMES_SQL: &str = "SELECT concat_ws(' ', outcome, http_status, error_class, count(*)) FROM attempts \
     GROUP BY outcome, http_status, error_class ORDER BY count(*) DESC";

/// A running scenario.
pub(crate) struct Harness {
    pub(crate) cluster: Cluster,
    pub(crate) servers: Servers,
    pub(crate) receiver: Receiver,
    pub(crate) ledger: Arc<Ledger>,
    load: Option<Load>,
    /// What happened, with the evidence.
    faults: Vec<String>,
}

impl Harness {
    /// Starts new servers and three hubs on them, without a load.
    pub(crate) async fn start(dir: &TestDir, server_set: ServerSet) -> anyhow::Result<Self> {
        Self::start_with(dir, server_set, &[]).await
    }

    /// The same, with settings (`section.key=value`).
    pub(crate) async fn start_with(
        dir: &TestDir,
        server_set: ServerSet,
        settings: &[&str],
    ) -> anyhow::Result<Self> {
        Self::start_on(dir, Servers::launch(server_set).await?, settings).await
    }

    /// The same, on running servers.
    pub(crate) async fn start_on(dir: &TestDir, servers: Servers, settings: &[&str]) -> anyhow::Result<Self> {
        let settings = [&[sizes::current().calm_profile], settings].concat();
        let cluster = Cluster::start_with(dir, 3, &settings, &servers.environment()).await?;
        let receiver = receiver(&cluster, FAST_RESPONSE).await?;
        let ledger = Arc::new(Ledger::default());
        Ok(Self { cluster, servers, receiver, ledger, load: None, faults: Vec::new() })
    }

    pub(crate) fn start_load(&mut self) -> anyhow::Result<()> {
        let sizes = sizes::current();
        let pace = (sizes.senders, sizes.pace);
        self.load =
            Some(Load::paced(&self.cluster.client, self.cluster.urls()?, &TARGETS, pace, &self.ledger));
        Ok(())
    }

    /// Ends the load; every sender gets its last answer.
    pub(crate) async fn stop_load(&mut self) {
        if let Some(load) = self.load.take() {
            load.finish().await;
        }
    }

    /// Records a fault, with the evidence.
    pub(crate) fn record_fault(&mut self, fault: impl Into<String>) {
        self.faults.push(fault.into());
    }

    /// Waits until this many more messages are accepted.
    pub(crate) async fn wait_for_accepted(&self, more: usize) -> anyhow::Result<()> {
        accepted(&self.ledger, self.ledger.accepted() + more).await
    }

    /// Sends one message to a hub, once.
    pub(crate) async fn post(&self, hub: usize, limit: Duration) -> anyhow::Result<(u16, Value)> {
        let url = self.url(hub)?;
        let target = TARGETS.first().context("a target")?;
        let body =
            json!({ "target_service": target, "message_type": "chaos.probe", "content": { "hub": hub } });
        let client = self.cluster.client.with_timeout(limit);
        let response = client.post(&format!("{url}/api/v1/messages"), &body).await?;
        if response.is_success() {
            self.ledger.set_expectation(response.text("id")?, Expectation::Arrives);
        }
        Ok((response.status, response.body))
    }

    /// Waits until this hub accepts a message and the message arrives. Returns its id.
    pub(crate) async fn works_at(&self, hub: usize) -> anyhow::Result<String> {
        let id = wait::until(&format!("hub {hub} accepts"), RECOVERY_TIMEOUT, async || {
            let (status, body) = self.post(hub, Duration::from_secs(15)).await?;
            anyhow::ensure!(status == 202, "{status} {body}");
            Ok(Some(body.get("id").and_then(Value::as_str).context("an id")?.to_owned()))
        })
        .await?;
        wait::until(&format!("what hub {hub} accepted arrives"), RECOVERY_TIMEOUT, async || {
            Ok((self.receiver.arrived(&id) > 0).then_some(()))
        })
        .await?;
        Ok(id)
    }

    /// Waits until the cluster is ready, and each hub has accepted a message that arrived.
    pub(crate) async fn works(&self) -> anyhow::Result<()> {
        self.cluster.ready().await?;
        for hub in 0..self.cluster.nodes.len() {
            self.works_at(hub).await?;
        }
        self.ledger.check_no_unexpected()
    }

    /// Sends many messages to one target at once. Returns their ids.
    pub(crate) async fn burst(&self, target: &str) -> anyhow::Result<Vec<String>> {
        let mut ids = Vec::new();
        while ids.len() < sizes::current().burst {
            let more = self.batch(target, 1_000, "").await?;
            more.iter().for_each(|id| self.ledger.set_expectation(id, Expectation::Arrives));
            ids.extend(more);
        }
        Ok(ids)
    }

    /// Sends a batch through the first hub. Returns the ids of its messages.
    pub(crate) async fn batch(&self, target: &str, count: usize, query: &str) -> anyhow::Result<Vec<String>> {
        let message =
            |number| json!({ "target_service": target, "message_type": "chaos.batch", "content": number });
        let body = json!({ "messages": (0..count).map(message).collect::<Vec<_>>() });
        let url = format!("{}/api/v1/messages/batch{query}", self.url(0)?);
        let client = self.cluster.client.with_timeout(Duration::from_secs(60));
        let key = format!("batch-{}", BATCHES.fetch_add(1, Ordering::Relaxed));
        let response = wait::until("the hub is ready for a batch", RECOVERY_TIMEOUT, async || {
            let response = client.call(Method::POST, &url, Some(&key), Some(&body)).await?;
            // On a busy machine, the database may be slow. After 503 nothing was stored, and after 504 that
            // is unknown.
            Ok((!matches!(response.status, 503 | 504)).then_some(response))
        });
        let response = response.await?.success()?;
        let results = response.body.get("results").and_then(Value::as_array).context("results")?;
        let id = |result: &Value| result.get("id").and_then(Value::as_str).map(str::to_owned);
        let ids: Vec<_> = results.iter().filter_map(id).collect();
        anyhow::ensure!(ids.len() == count, "{} of {count} were accepted: {:?}", ids.len(), results.first());
        Ok(ids)
    }

    /// Waits until all of these have arrived.
    pub(crate) async fn arrived(&self, ids: &[String]) -> anyhow::Result<()> {
        wait::until("all of them have arrived", RECOVERY_TIMEOUT, async || {
            let missing = ids.iter().filter(|id| self.receiver.arrived(id) == 0).count();
            anyhow::ensure!(missing == 0, "{missing} of {} are missing", ids.len());
            Ok(Some(()))
        })
        .await
    }

    /// Base URL of a hub.
    pub(crate) fn url(&self, hub: usize) -> anyhow::Result<String> {
        self.cluster.urls()?.get(hub).cloned().context("no such hub")
    }

    /// Waits until no message is open. This reads the counters, because counting a long backlog again and
    /// again would slow down its delivery. `verify` checks that the counters are right.
    pub(crate) async fn wait_until_drained(&self, limit: Duration) -> anyhow::Result<()> {
        wait::until("no message is open", limit, async || {
            let open = self.servers.postgres.sql("SELECT coalesce(sum(depth), 0) FROM backlog").await?;
            anyhow::ensure!(open == "0", "{open} are open");
            Ok(Some(()))
        })
        .await
    }

    /// Every message in the store and its status.
    async fn stored(&self) -> anyhow::Result<HashMap<String, String>> {
        let rows = self.servers.postgres.sql("SELECT id || ' ' || status FROM messages").await?;
        let row = |row: &str| row.split_once(' ').map(|(id, status)| (id.to_owned(), status.to_owned()));
        Ok(rows.lines().filter_map(row).collect())
    }

    /// Ends a scenario in which requests failed: waits until everything has ended, and checks the ledger.
    pub(crate) async fn finish(mut self) -> anyhow::Result<()> {
        self.stop_load().await;
        anyhow::ensure!(
            self.ledger.retries() > 0,
            "no request had to be repeated: the faults did not happen"
        );
        let rounds = u32::try_from(sizes::current().rounds)?;
        self.verify(DRAIN_TIMEOUT * rounds).await
    }

    /// Waits until everything has ended, and checks the ledger.
    pub(crate) async fn verify(mut self, limit: Duration) -> anyhow::Result<()> {
        self.ledger.check_no_unexpected()?;
        self.wait_until_drained(limit).await?;
        let balance = delivered(&self.ledger, &self.receiver).await?;
        arrived_or_cancelled(&self.cluster, &self.ledger, &self.receiver).await?;
        let broken = balance.violated.len();
        let few = balance.violated.iter().take(5).collect::<Vec<_>>();
        anyhow::ensure!(broken == 0, "{broken} arrived although cancelled, for example {few:?}");
        anyhow::ensure!(balance.cancelled > 0, "nothing was cancelled");
        let lost = lost(&self.ledger, &self.stored().await?);
        let few = lost.iter().take(5).collect::<Vec<_>>();
        anyhow::ensure!(lost.is_empty(), "{} of {} are lost: {few:#?}", lost.len(), balance.accepted);
        let miscounted = self.servers.postgres.sql(MISCOUNTED_SQL).await?;
        anyhow::ensure!(miscounted == "0", "the counters of {miscounted} targets are wrong");
        self.assert_hubs_healthy()?;
        let mut out = io::stdout().lock();
        for fault in &self.faults {
            writeln!(out, "{fault}")?;
        }
        let ends = self.servers.postgres.sql(OUTCOMES_SQL).await?;
        writeln!(out, "how attempts ended: {}", ends.replace('\n', ", "))?;
        let accepted = balance.accepted;
        let cancelled = balance.cancelled;
        let duplicated = balance.duplicated;
        let repeats = self.ledger.retries();
        writeln!(out, "{accepted} accepted, {cancelled} of them cancelled, none lost")?;
        writeln!(out, "{duplicated} arrived more than once, {repeats} requests were repeated")?;
        Ok(())
    }

    /// Checks that every hub still runs, and that none of their threads has panicked.
    pub(crate) fn assert_hubs_healthy(&mut self) -> anyhow::Result<()> {
        for node in &mut self.cluster.nodes {
            anyhow::ensure!(node.is_running()?, "hub {} has ended", node.number());
            anyhow::ensure!(!node.log()?.contains("panicked"), "hub {} has panicked", node.number());
        }
        Ok(())
    }
}

/// Promises that the store does not keep.
fn lost(ledger: &Ledger, stored: &HashMap<String, String>) -> Vec<String> {
    let is_kept =
        |id: &String, expectation: Expectation| match (expectation, stored.get(id).map(String::as_str)) {
            (_, None) => false,
            (Expectation::Arrives, Some(status)) => status == "delivered",
            (Expectation::Never | Expectation::Cancelled, Some(status)) => status == "cancelled",
            (Expectation::ArrivesOrCancelled, Some(status)) => status == "delivered" || status == "cancelled",
            (Expectation::Either, Some(_)) => true,
        };
    let broken = ledger.expectations().into_iter().filter(|(id, expectation)| !is_kept(id, *expectation));
    broken.map(|(id, expectation)| format!("{id}: {expectation:?}, {:?}", stored.get(&id))).collect()
}
