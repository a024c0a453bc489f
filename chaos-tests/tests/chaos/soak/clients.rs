//! The senders: each kind of work, as a careful client would do it. They record what they ask and are told,
//! and judge nothing but whether the manual knows a response.

use std::time::Duration;

use anyhow::Context;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hub_chaos_tests::bank::ACCOUNT;
use hub_chaos_tests::client::ApiResponse;
use hub_chaos_tests::history::{Event, MaintenanceTask, Message, Step, Withdrawal, Work};
use hub_chaos_tests::support::DELIVERY_TIMEOUT;
use hub_chaos_tests::{sizes, wait};
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::checkouts;
use super::content::{Content, Trouble};
use super::services::{CHECK_BACK_PATH, SAGA_END_TYPE, decision};
use super::world::{
    ARCHIVE, BALANCE, DEFERRING, FAILING_TENANT, LIMITED, PULLED, PUSHED, SLOW, STRICT, SUBSCRIBERS, TOPIC,
    World, change,
};

/// How many jobs of each kind may be under way. Those that hang at a frozen node must not stop the load.
const CONCURRENCY: usize = 16;
const ORDERING_KEYS: usize = 16;
const BATCH_SIZE: usize = 3;
/// Enough to pause a tenant, if they all fail.
const FAILING_BATCH_SIZE: usize = 6;
const BULK_SIZE: usize = 20;
/// By how much jobs allow the clocks of two nodes to differ.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(1);
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(500);
const SAGA_STEPS: usize = 3;

/// Returns once each kind of work has been done after the last fault.
pub(super) async fn run(world: &World, pace: Duration) {
    let repeat = async |(work, place): (Work, u32)| {
        // The kinds take turns, so that the load is even.
        sleep(pace * place / Work::ONGOING.len() as u32).await;
        let job = async |number| Job::new(world, work, number).run().await;
        world.repeat(&format!("{work:?}"), pace, CONCURRENCY, job).await;
    };
    Work::ONGOING.into_iter().zip(0..).map(repeat).collect::<FuturesUnordered<_>>().collect().await
}

/// Stores the backlog. Returns the id of a message that finishes before the first fault.
pub(super) async fn fill_store(world: &World) -> anyhow::Result<String> {
    const PER_REQUEST: usize = 50;
    for number in 0..sizes::current().soak_backlog.div_ceil(PER_REQUEST) {
        Job::new(world, Work::Backlog, number).batch(PER_REQUEST).await?;
    }
    Job { key: "oldest".to_owned(), ..Job::new(world, Work::Plain, 0) }.send().await
}

/// One piece of work. Its number decides how it goes.
pub(super) struct Job<'a> {
    pub(super) world: &'a World,
    work: Work,
    pub(super) number: usize,
    pub(super) key: String,
}

impl<'a> Job<'a> {
    pub(super) fn new(world: &'a World, work: Work, number: usize) -> Self {
        Self { world, work, number, key: format!("{work:?}-{number}") }
    }

    pub(super) async fn run(self) -> anyhow::Result<()> {
        match self.work {
            Work::Plain => self.send_and_repeat().await,
            Work::Impatient => self.send_once().await,
            Work::Batch | Work::Backlog | Work::Limited => self.batch(BATCH_SIZE).await.map(drop),
            Work::Failing => self.batch(FAILING_BATCH_SIZE).await.map(drop),
            Work::Unwanted => self.cancel_in_bulk().await,
            Work::Ordered | Work::Strict | Work::Publication => self.send_in_order().await,
            Work::Pulled | Work::Deferred | Work::Slow => self.send().await.map(drop),
            Work::Request => self.request().await,
            Work::Held => self.hold().await,
            Work::Cancelled => self.cancel().await,
            Work::Transaction => self.transfer().await,
            Work::Saga => self.saga().await,
            Work::Checkout => Box::pin(checkouts::run(&self)).await,
        }
    }

    /// Records that a message is about to be sent, and returns it as JSON.
    pub(super) fn announce(&self, key: &str, trouble: Option<Trouble>) -> Value {
        let target = match self.work {
            Work::Strict => STRICT,
            Work::Publication => TOPIC,
            Work::Pulled => PULLED,
            Work::Deferred => DEFERRING,
            Work::Slow => SLOW,
            Work::Limited => LIMITED,
            Work::Backlog | Work::Unwanted => ARCHIVE,
            _ => PUSHED,
        };
        // The built-in store compresses the larger ones.
        let bytes = if self.work == Work::Backlog || self.number.is_multiple_of(2) { 2_000 } else { 200 };
        let content = Content::new(key, trouble, self.tenant(), bytes);
        let is_keyed = matches!(self.work, Work::Ordered | Work::Strict | Work::Publication);
        let ordering_key = is_keyed.then(|| format!("{:?}-{}", self.work, self.number % ORDERING_KEYS));
        let delay = u64::from(self.work == Work::Cancelled);

        let mut body = json!({ "target_service": target, "message_type": "soak", "content": content, "tenant": self.tenant() });
        if is_keyed {
            body["ordering_key"] = json!(ordering_key);
        }
        if delay > 0 {
            body["delay_seconds"] = json!(delay);
        }

        let targets =
            if target == TOPIC { SUBSCRIBERS.map(String::from).into() } else { vec![target.to_owned()] };
        self.world.record(Event::Sent(Message {
            key: key.to_owned(),
            work: self.work,
            targets,
            ordering_key,
            delay,
        }));
        body
    }

    /// One tenant has most of the work, so the others go ahead of it. The messages of an ordering key have
    /// different ones.
    pub(super) fn tenant(&self) -> Option<String> {
        match (self.work, self.number % 5) {
            (Work::Failing, _) => Some(FAILING_TENANT.to_owned()),
            (Work::Limited, _) => Some("limited".to_owned()),
            (Work::Unwanted, _) => Some(self.key.clone()),
            (_, 0) => None,
            (_, 1) => Some(format!("small-{}", self.number)),
            _ => Some("large".to_owned()),
        }
    }

    /// The message of a job that has only one.
    fn message(&self) -> Value {
        self.announce(&self.key, Trouble::of(self.number))
    }

    /// Repeats a request under the job's key until it is answered.
    async fn post(&self, path: &str, body: &Value) -> anyhow::Result<ApiResponse> {
        self.world.api.call_with_key(Method::POST, path, Some(&self.key), Some(body)).await
    }

    /// Records an acknowledgement, and returns its id.
    pub(super) fn accepted(&self, key: &str, id: &Value) -> anyhow::Result<String> {
        let id = id.as_str().with_context(|| format!("{key} got no id"))?.to_owned();
        self.world.record(Event::Accepted { key: key.to_owned(), id: id.clone() });
        Ok(id)
    }

    fn withdrawn(&self, outcome: Withdrawal) {
        self.world.record(Event::Withdrawn { key: self.key.clone(), outcome });
    }

    async fn submit(&self, path: &str, body: &Value) -> anyhow::Result<String> {
        self.accepted(&self.key, &self.post(path, body).await?.success()?.body["id"])
    }

    async fn send(&self) -> anyhow::Result<String> {
        self.submit("/messages", &self.message()).await
    }

    /// Some repeats follow at once, and some only after a fault or after retention has deleted the message.
    async fn send_and_repeat(&self) -> anyhow::Result<()> {
        let message = self.message();
        self.submit("/messages", &message).await?;

        let pause = match self.number % 40 {
            0 => Duration::from_secs(70),
            10 | 20 | 30 => Duration::from_secs(8),
            _ => Duration::ZERO,
        };
        self.world.linger(pause).await;
        self.submit("/messages", &message).await.map(drop)
    }

    async fn send_once(&self) -> anyhow::Result<()> {
        let message = self.message();
        match self.world.api.call_once(Method::POST, "/messages", Some(&self.key), Some(&message)).await {
            Err(_) | Ok(ApiResponse { status: 504, .. }) => {}
            Ok(ApiResponse { status: 503, .. }) => self.withdrawn(Withdrawal::Certain),
            Ok(response) => drop(self.accepted(&self.key, &response.success()?.body["id"])?),
        }
        Ok(())
    }

    /// Returns the keys of the messages.
    async fn batch(&self, size: usize) -> anyhow::Result<Vec<String>> {
        let keys: Vec<_> = (0..size).map(|index| format!("{}.{index}", self.key)).collect();
        let messages: Vec<_> = keys.iter().map(|key| self.announce(key, None)).collect();

        let response =
            self.post("/messages/batch?atomic=true", &json!({ "messages": messages })).await?.success()?;
        for (index, key) in keys.iter().enumerate() {
            self.accepted(key, &response.body["results"][index]["id"])?;
        }
        Ok(keys)
    }

    /// The second message is sent while the first is at work, or in trouble.
    async fn send_in_order(&self) -> anyhow::Result<()> {
        self.send().await?;
        let second = Self { key: format!("{}.next", self.key), ..*self };
        second.submit("/messages", &second.announce(&second.key, None)).await.map(drop)
    }

    async fn request(&self) -> anyhow::Result<()> {
        let response = self.post("/messages?wait=3", &self.message()).await?;
        if response.code() == "HUB-1201" {
            // The repeat came after retention had deleted the message with its reply.
            return Ok(());
        }

        let body = response.success()?.body;
        self.accepted(&self.key, &body["id"])?;
        if body["status"] == "delivered" {
            let reply = body["reply"]["body"].as_str().unwrap_or_default().to_owned();
            self.world.record(Event::Replied { key: self.key.clone(), reply });
        }
        Ok(())
    }

    /// A third of the messages are dropped. A quarter of the senders fall silent, so that the hub has to ask
    /// them.
    async fn hold(&self) -> anyhow::Result<()> {
        let commits = self.number % 3 != 1;
        let is_silent = self.number.is_multiple_of(4);

        let mut message = self.message();
        let state = if commits { "committed" } else { "aborted" };
        message["check"] = json!({ "path": format!("{CHECK_BACK_PATH}{state}/{}", self.key) });
        if is_silent {
            message["check_after_seconds"] = json!(1);
        }
        let id = self.submit("/messages?hold=true", &message).await?;
        if is_silent {
            return Ok(());
        }

        sleep(Duration::from_millis(500)).await;
        self.world.record(decision(&self.key, commits));
        let verb = if commits { "confirm" } else { "discard" };
        change(&self.world.api, &format!("/messages/{id}/{verb}"), None).await.map(drop)
    }

    /// The cancellation races with the first attempt, or with the retry after it.
    async fn cancel(&self) -> anyhow::Result<()> {
        let trouble = self.number.is_multiple_of(2).then_some(Trouble::FailsOnce);
        let id = self.submit("/messages", &self.announce(&self.key, trouble)).await?;
        sleep(Duration::from_millis([0, 900, 980, 1_020, 1_200][self.number % 5])).await;

        match self.world.api.call_once(Method::DELETE, &format!("/messages/{id}"), None, None).await {
            Err(_) | Ok(ApiResponse { status: 504, .. }) => self.withdrawn(Withdrawal::Unknown),
            Ok(ApiResponse { status: 404 | 409 | 503, .. }) => {}
            Ok(response) => {
                match response.success()?.body["may_have_arrived"].as_bool().context("may_have_arrived")? {
                    true => self.withdrawn(Withdrawal::MayHaveArrived),
                    false => self.withdrawn(Withdrawal::Certain),
                }
            }
        }
        Ok(())
    }

    /// A bulk job cancels all messages of a tenant. The backlog around them must stay.
    async fn cancel_in_bulk(&self) -> anyhow::Result<()> {
        let keys = self.batch(BULK_SIZE).await?;
        // A job takes only messages that are older by the clock of the node that starts it.
        sleep(MAX_CLOCK_SKEW).await;

        // So slowly that faults meet the job.
        let filter = json!({ "service": ARCHIVE, "tenant": self.tenant() });
        let body = json!({ "action": "cancel", "filter": filter, "rate_per_second": BULK_SIZE / 4 });
        let api = &self.world.api;
        let key = format!("{}.job", self.key);
        let started = api.call_with_key(Method::POST, "/messages/jobs", Some(&key), Some(&body)).await?;
        let path = format!("/messages/jobs/{}", started.success()?.body["id"]);

        let ended = wait::until("the job finishes", DELIVERY_TIMEOUT, async || {
            sleep(JOB_POLL_INTERVAL).await;
            Ok(Some(api.get(&path).await?).filter(|job| job["status"] == "finished"))
        });
        let ended = ended.await?;
        anyhow::ensure!(ended["failed"] == 0, "{ended}");

        // After the last fault, the consumer of the backlog competes with the job.
        let outcome = if self.world.is_healed() { Withdrawal::Unknown } else { Withdrawal::Certain };
        for key in keys {
            self.world.record(Event::Withdrawn { key, outcome });
        }
        if outcome == Withdrawal::Certain {
            self.world.record(Event::Did(MaintenanceTask::BulkCancel));
        }
        Ok(())
    }

    /// Of five transfers, a bank refuses one, and the client rolls one back.
    async fn transfer(&self) -> anyhow::Result<()> {
        let amount = if self.number % 5 == 1 { 2 * BALANCE } else { 1 };
        let [from, to] = self.world.banks.each_ref().map(|bank| bank.name.clone());
        let branch =
            |bank, amount| json!({ "service": bank, "metadata": { "account": ACCOUNT, "amount": amount } });
        let body = json!({ "participants": [branch(&from, -amount), branch(&to, amount)], "messages": [self.message()] });

        let begun = self.post("/transactions", &body).await?.success()?;
        let id = begun.text("id")?.to_owned();
        self.accepted(&self.key, &begun.body["messages"][0])?;

        let verb = if self.number % 5 == 2 { "rollback" } else { "commit" };
        if verb == "commit" {
            self.world.record(Event::Released { key: self.key.clone() });
        }
        let decided = self.world.api.call(Method::POST, &format!("/transactions/{id}/{verb}"), None).await?;
        let committed = decided.code() != "HUB-1612" && decided.success()?.text("outcome")? == "committed";

        if !committed {
            self.withdrawn(Withdrawal::Certain);
        }
        self.world.record(Event::Decided { id, participants: vec![from, to], committed });
        Ok(())
    }

    /// In half of the sagas, one of the steps is rejected. The last step is the pivot.
    async fn saga(&self) -> anyhow::Result<()> {
        let message = |key: &str, trouble| {
            let content = self.announce(key, trouble)["content"].take();
            json!({ "message_type": "soak", "content": content })
        };
        let (mut steps, mut definitions) = (Vec::new(), Vec::new());
        for index in 0..SAGA_STEPS {
            let is_pivot = index == SAGA_STEPS - 1;
            let action = format!("{}.do-{index}", self.key);
            let compensation = (!is_pivot).then(|| format!("{}.undo-{index}", self.key));
            let failure = if index == 0 { Trouble::NoHandler } else { Trouble::FailsOnce };
            let flaky = (self.number % 7 == index).then_some(failure);
            let rejected = (self.number % (2 * SAGA_STEPS) == index).then_some(Trouble::Rejected);

            definitions.push(json!({
                "name": format!("step-{index}"),
                "target_service": PUSHED,
                "pivot": is_pivot,
                "action": message(&action, rejected.or(flaky)),
                "compensation": compensation.as_ref().map(|key| message(key, flaky)),
            }));
            steps.push(Step { action, compensation });
        }

        let on_end = json!({ "message_type": SAGA_END_TYPE, "context": self.key });
        let body = json!({ "steps": definitions, "on_end": on_end, "tenant": self.tenant() });
        let ended = wait::until("the saga ends", DELIVERY_TIMEOUT, async || {
            let response = self.post("/sagas?wait=3", &body).await?;
            if response.is_success() {
                self.accepted(&self.key, &response.body["id"])?;
                anyhow::ensure!(
                    !matches!(response.text("status")?, "running" | "compensating"),
                    "{response:?}"
                );
            }
            Ok(Some(response))
        });
        let ended = ended.await?.success()?;
        let completed = ended.text("status")? == "completed";
        anyhow::ensure!(completed || ended.text("status")? == "compensated", "{ended:?}");

        self.world.record(Event::SagaEnded { key: self.key.clone(), steps, completed });
        Ok(())
    }
}
