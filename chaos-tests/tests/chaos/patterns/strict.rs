//! A strict subscriber under a seeded mix of senders, consumers and operators. Each response is compared with
//! a list for each key.

use std::collections::{BTreeSet, VecDeque};

use anyhow::{Context, ensure};
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::servers::{Backends, ServerSet};
use hub_chaos_tests::{scenario, wait};
use hyper::Method;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::api::{Api, message_path};

const STEPS: u64 = 300;
const KEYS: usize = 3;
const SETTINGS: &[&str] = &["messages.backlog_limit=8"];

async fn run(mut cluster: Cluster) -> anyhow::Result<()> {
    let mut world = Scenario { api: Api::new(&cluster)?, keys: Default::default(), seen: BTreeSet::new() };
    let delivery = json!({ "mode": "pull", "ordering": "strict" });
    world.api.post("/services/register", &json!({ "name": "ledger", "delivery": delivery })).await?;
    // This keeps both settings.
    world
        .api
        .post("/services/register", &json!({ "name": "ledger", "retry": { "max_retries": 100 } }))
        .await?;
    world.subscribe().await?;

    for step in 0..STEPS {
        world.step(step).await.with_context(|| format!("in step {step}: {:#?}", world.keys))?;
        world.receive().await.with_context(|| format!("after step {step}: {:#?}", world.keys))?;

        let has_blocked_key = world.keys.iter().any(|key| key.head == HeadState::Dead && key.open.len() > 1);
        if has_blocked_key && world.seen.insert("restart") {
            cluster.kill_all().await?;
            cluster.restart_all().await?;
        }
    }
    world.drain().await?;

    let expected = [
        "cancel",
        "correction",
        "discard",
        "full backlog",
        "full subscriber",
        "hold",
        "late ack",
        "new topic",
        "pause",
        "replay",
        "restart",
    ];
    ensure!(world.seen == BTreeSet::from(expected), "only these happened: {:?}", world.seen);
    Ok(())
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum HeadState {
    #[default]
    Waiting,
    Leased {
        attempt: u64,
    },
    /// An earlier attempt has acked it.
    AckedLate {
        attempt: u64,
    },
    Dead,
}

/// What the hub should hold for a key. Messages are given by their paths.
#[derive(Debug, Default)]
struct KeyModel {
    open: VecDeque<String>,
    head: HeadState,
    held: Option<String>,
}

impl KeyModel {
    fn end_head(&mut self) {
        self.open.pop_front();
        self.head = HeadState::Waiting;
    }
}

struct Scenario {
    api: Api,
    keys: [KeyModel; KEYS],
    seen: BTreeSet<&'static str>,
}

fn message(target: &str, key: usize, step: u64) -> Value {
    json!({
        "target_service": target, "message_type": "updated", "content": step,
        "ordering_key": key.to_string(), "idempotency_key": step.to_string(),
    })
}

impl Scenario {
    async fn subscribe(&self) -> anyhow::Result<()> {
        self.api.put("/topics/accounts").await?;
        self.api.put("/topics/accounts/subscriptions/ledger").await
    }

    async fn step(&mut self, step: u64) -> anyhow::Result<()> {
        let [key, kind, choice] = SmallRng::seed_from_u64(step).random::<[u8; 3]>().map(usize::from);

        match kind % 20 {
            0..=3 => self.send(key % KEYS, step).await,
            4..=6 => self.publish(key % KEYS, step).await,
            7 => self.hold_or_confirm(key % KEYS, step).await,
            8 | 9 => self.operate(key % KEYS, choice).await,
            _ => self.settle_head(key % KEYS, step, choice).await,
        }
    }

    async fn send(&mut self, key: usize, step: u64) -> anyhow::Result<()> {
        let batch = json!({ "messages": [message("ledger", key, step)] });
        let response = self.api.call(Method::POST, "/messages/batch", Some(&batch)).await?;

        if response.status == 422 && response.body["retry_after_ms"].is_number() {
            self.seen.insert("full backlog");
        } else {
            self.keys[key].open.push_back(message_path(&response.success()?.body["results"][0])?);
        }
        Ok(())
    }

    async fn publish(&mut self, key: usize, step: u64) -> anyhow::Result<()> {
        let response =
            self.api.call(Method::POST, "/messages", Some(&message("accounts", key, step))).await?;
        if response.status == 429 && response.text("detail")?.contains("ledger") {
            self.seen.insert("full subscriber");
            return Ok(());
        }

        // A publication has its place among direct messages only once it is copied.
        let publication =
            self.api.get(&format!("{}?wait=12", message_path(&response.success()?.body)?)).await?;
        self.keys[key].open.push_back(message_path(&publication["copies"][0])?);
        Ok(())
    }

    async fn hold_or_confirm(&mut self, key: usize, step: u64) -> anyhow::Result<()> {
        if let Some(held) = self.keys[key].held.take() {
            self.api.call(Method::POST, &format!("{held}/confirm"), None).await?.success()?;
            self.keys[key].open.push_back(held);
            self.seen.insert("hold");
            return Ok(());
        }

        let mut held = message("ledger", key, step);
        held["check"] = json!({ "path": "/check" });
        let response = self.api.call(Method::POST, "/messages?hold=true", Some(&held)).await?;
        if response.status != 429 {
            self.keys[key].held = Some(message_path(&response.success()?.body)?);
        }
        Ok(())
    }

    async fn operate(&mut self, key: usize, choice: usize) -> anyhow::Result<()> {
        match choice % 4 {
            0 => {
                self.api.put("/services/ledger/pause").await?;
                self.replay_all().await?;
                self.api.put("/services/ledger/resume").await?;
                self.seen.insert("pause");
            }
            1 => {
                self.api.call(Method::DELETE, "/topics/accounts", None).await?.success()?;
                self.subscribe().await?;
                self.seen.insert("new topic");
            }
            _ => {
                let Some(second) = self.keys[key].open.remove(1) else { return Ok(()) };
                self.api.call(Method::DELETE, &second, None).await?.success()?;
                self.seen.insert("cancel");
            }
        }
        Ok(())
    }

    async fn settle_head(&mut self, index: usize, step: u64, choice: usize) -> anyhow::Result<()> {
        let Self { api, keys, seen } = self;
        let key = &mut keys[index];
        let Some(head) = key.open.front().cloned() else { return Ok(()) };
        let id = head.trim_start_matches("/messages/");

        match (key.head, choice % 12) {
            (HeadState::Leased { attempt }, 0..=3) => {
                api.post(&format!("{head}/nack"), &json!({ "attempt": attempt, "reject": true })).await?;
                key.head = HeadState::Dead;
            }
            (HeadState::Leased { attempt }, 4) => {
                // The next receive waits for the expiry.
                api.post(&format!("{head}/extend"), &json!({ "attempt": attempt, "seconds": 1 })).await?;
                key.head = HeadState::Waiting;
            }
            (HeadState::Leased { attempt: attempt @ 2.. }, _) => {
                api.post(&format!("{head}/ack"), &json!({ "attempt": attempt - 1 })).await?;
                key.head = HeadState::AckedLate { attempt };
                seen.insert("late ack");
            }
            (HeadState::AckedLate { attempt }, 0..=5) => {
                let nack = api
                    .call(Method::POST, &format!("{head}/nack"), Some(&json!({ "attempt": attempt })))
                    .await?;
                ensure!(nack.body["message_status"] == "delivered", "{nack:?}");
                key.end_head();
            }
            (HeadState::Leased { attempt } | HeadState::AckedLate { attempt }, _) => {
                api.post("/messages/ack", &json!({ "ids": [id], "attempts": [attempt] })).await?;
                key.end_head();
            }
            (HeadState::Dead, 0..=3) => {
                api.call(Method::DELETE, &format!("/dead-letters/{id}"), None).await?.success()?;
                key.end_head();
                seen.insert("discard");
            }
            (HeadState::Dead, 4..=7) => {
                let correction =
                    api.post(&format!("/messages?replaces={id}"), &message("ledger", index, step)).await?;
                key.end_head();
                key.open.push_front(message_path(&correction.body)?);
                seen.insert("correction");
            }
            (HeadState::Dead, _) => self.replay_all().await?,
            (HeadState::Waiting, _) => {}
        }
        Ok(())
    }

    async fn replay_all(&mut self) -> anyhow::Result<()> {
        let dead: Vec<_> = self.keys.iter_mut().filter(|key| key.head == HeadState::Dead).collect();
        let blocked = self.api.get("/services/ledger/blocked-keys").await?;
        let listed =
            blocked["items"].as_array().into_iter().flatten().filter(|key| key["cause"] == "dead_letter");
        ensure!(listed.count() == dead.len(), "{blocked}");
        if dead.is_empty() {
            return Ok(());
        }

        let overview = self.api.get("/overview").await?;
        ensure!(overview["findings"].to_string().contains("blocked_keys"), "{overview}");

        let job = json!({ "action": "replay", "filter": {} });
        let job =
            format!("/dead-letters/jobs/{}", self.api.post("/dead-letters/jobs", &job).await?.body["id"]);
        wait::until("the job ends", READY_TIMEOUT, async || {
            Ok((self.api.get(&job).await?["status"] == "finished").then_some(()))
        })
        .await?;

        dead.into_iter().for_each(|key| key.head = HeadState::Waiting);
        self.seen.insert("replay");
        Ok(())
    }

    /// Receives until each head that waits has arrived, and fails on any other message.
    async fn receive(&mut self) -> anyhow::Result<()> {
        let is_due = |key: &KeyModel| key.head == HeadState::Waiting && !key.open.is_empty();
        loop {
            let wait_seconds = if self.keys.iter().any(is_due) { 12 } else { 0 };
            let body = json!({ "max": 100, "lease_seconds": 300, "wait_seconds": wait_seconds });
            let response = self.api.post("/services/ledger/receive", &body).await?;
            let messages = response.body["messages"].as_array().context("a list")?;
            ensure!(wait_seconds == 0 || !messages.is_empty(), "a head has not arrived");

            for message in messages {
                let key =
                    &mut self.keys[message["ordering_key"].as_str().context("a key")?.parse::<usize>()?];
                ensure!(is_due(key) && key.open[0] == message_path(message)?, "out of turn: {message}");
                key.head = HeadState::Leased { attempt: message["attempt"].as_u64().context("an attempt")? };
            }
            if !self.keys.iter().any(is_due) {
                return Ok(());
            }
        }
    }

    async fn drain(&mut self) -> anyhow::Result<()> {
        self.replay_all().await?;
        while self.keys.iter().any(|key| !key.open.is_empty()) {
            self.receive().await?;
            for key in self.keys.iter_mut().filter(|key| !key.open.is_empty()) {
                self.api.post(&format!("{}/ack", key.open[0]), &json!({})).await?;
                key.end_head();
            }
        }

        let backlog = self.api.get("/services/ledger/backlog").await?;
        ensure!(backlog["depth"] == 0 && backlog["bytes"] == 0 && backlog["dead_letters"] == 0, "{backlog}");
        Ok(())
    }
}

mod extended {
    use super::*;

    #[test]
    fn a_strict_subscriber_gets_each_key_whole_and_in_order_while_people_repair_things() -> anyhow::Result<()>
    {
        scenario::run_concurrently("strict", async |dir| run(Cluster::start(dir, 1, SETTINGS).await?).await)
    }

    #[test]
    fn a_strict_subscriber_gets_each_key_whole_and_in_order_on_all_three_servers() -> anyhow::Result<()> {
        scenario::run_concurrently("strict-servers", async |dir| {
            let backends = Backends::find(ServerSet::Everything).await?;
            run(Cluster::start_with(dir, 1, SETTINGS, &backends.environment()).await?).await
        })
    }
}
