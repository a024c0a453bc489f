//! The client of sagas that have a key and wait. A checkout waits for a payment after its first action, then
//! for an approval, and ships as its pivot.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::client::ApiResponse;
use hub_chaos_tests::history::{
    AbortOutcome, Event, Signal, SignalContent, SignalOutcome, Step, WaitState, WaitingSaga, WaitingStep,
};
use hub_chaos_tests::support::DELIVERY_TIMEOUT;
use hub_chaos_tests::wait;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clients::Job;
use super::services::SAGA_END_TYPE;
use super::world::PUSHED;

const PAY: &str = "pay";
const APPROVE: &str = "approve";
const SHIP: &str = "ship";

/// In seconds. No fault and no clock step outlasts the long ones.
const SHORT_WAIT: u32 = 1;
const LONG_WAIT: u32 = 30 * 86_400;
const SAGA_TIMEOUT: u32 = 7 * 86_400;
/// Between two tries of a client that waits for a state, so that it adds little load.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const CASES: usize = 9;

/// The job's number decides how the checkout goes. In each case, an action arrives.
pub(super) async fn run(job: &Job<'_>) -> anyhow::Result<()> {
    let round = job.number / CASES;
    match job.number % CASES {
        0 => signal_early(job).await,
        1 => signal_on_time(job).await,
        2 => signal_twice(job).await,
        3 => signal_late(job).await,
        4 => signal_at_the_timeout(job, round).await,
        5 => never_approve(job).await,
        6 => reject(job, round).await,
        7 => abort_and_start_again(job).await,
        _ => abort_at_the_pivot(job, round).await,
    }
}

async fn signal_early(job: &Job<'_>) -> anyhow::Result<()> {
    let saga = Draft::new(job, "first").start().await?;
    saga.signal(APPROVE).await?;
    saga.signal(PAY).await?;
    saga.finish().await
}

/// The customer also clicks again, while the saga waits and after it has completed. This saga keeps its key
/// for good, so a request that a frozen node serves later cannot start one that nobody knows of.
async fn signal_on_time(job: &Job<'_>) -> anyhow::Result<()> {
    let saga = Draft::new(job, "first").start().await?;
    saga.await_wait(PAY).await?;
    Draft::new(job, "second").try_start().await?;

    saga.signal(PAY).await?;
    saga.await_wait(APPROVE).await?;
    saga.signal(APPROVE).await?;
    saga.finish().await?;

    Draft::new(job, "third").try_start().await.map(drop)
}

/// Two different signals race for one step, and the other step gets the same one again.
async fn signal_twice(job: &Job<'_>) -> anyhow::Result<()> {
    let saga = Draft::new(job, "first").start().await?;
    let other = SignalContent::Value(format!("{}.other", saga.key));
    tokio::try_join!(saga.signal(PAY), saga.send(PAY, other))?;

    saga.signal(APPROVE).await?;
    saga.signal(APPROVE).await?;
    saga.finish().await
}

async fn signal_late(job: &Job<'_>) -> anyhow::Result<()> {
    let saga = Draft { short_wait: Some(PAY), ..Draft::new(job, "first") }.start().await?;
    saga.await_end().await?;
    saga.signal(PAY).await?;
    saga.finish().await
}

/// This client tries only once, so it may never learn whether its signal was in time.
async fn signal_at_the_timeout(job: &Job<'_>, round: usize) -> anyhow::Result<()> {
    let saga = Draft { short_wait: Some(PAY), ..Draft::new(job, "first") }.start().await?;
    saga.signal(APPROVE).await?;
    saga.await_wait(PAY).await?;

    sleep(Duration::from_millis([900, 700, 1_000, 800, 1_100][round % 5])).await;
    saga.signal_once(PAY).await?;
    saga.finish().await
}

async fn never_approve(job: &Job<'_>) -> anyhow::Result<()> {
    let saga = Draft { short_wait: Some(APPROVE), ..Draft::new(job, "first") }.start().await?;
    saga.signal(PAY).await?;
    saga.finish().await
}

/// A rejection of the approval comes early.
async fn reject(job: &Job<'_>, round: usize) -> anyhow::Result<()> {
    let saga = Draft::new(job, "first").start().await?;
    saga.await_wait(PAY).await?;

    saga.send([PAY, APPROVE][round % 2], SignalContent::Reject(format!("{}.no", saga.key))).await?;
    saga.finish().await
}

/// The second start races with the compensation. The repeat of the abort must not reach the second saga.
async fn abort_and_start_again(job: &Job<'_>) -> anyhow::Result<()> {
    let first = Draft::new(job, "first").start().await?;
    first.await_wait(PAY).await?;
    first.abort().await?;

    let second = Draft::new(job, "second").start().await?;
    first.abort().await?;
    tokio::try_join!(second.signal(PAY), second.signal(APPROVE))?;
    tokio::try_join!(first.finish(), second.finish()).map(drop)
}

/// The abort races with the last signal, and with the first attempt of the pivot.
async fn abort_at_the_pivot(job: &Job<'_>, round: usize) -> anyhow::Result<()> {
    let saga = Draft::new(job, "first").start().await?;
    saga.signal(PAY).await?;
    saga.await_wait(APPROVE).await?;

    let abort = async {
        sleep(Duration::from_millis([0, 20, 5, 100][round % 4])).await;
        saga.abort().await
    };
    tokio::try_join!(saga.signal(APPROVE), abort)?;
    saga.finish().await
}

/// A checkout that has not started. All those of a job have the job's key as their saga key.
struct Draft<'a> {
    job: &'a Job<'a>,
    key: String,
    /// The step whose wait soon times out.
    short_wait: Option<&'static str>,
}

impl<'a> Draft<'a> {
    fn new(job: &'a Job<'a>, name: &str) -> Self {
        Self { job, key: format!("{}.{name}", job.key), short_wait: None }
    }

    /// Tries until the key is free.
    async fn start(self) -> anyhow::Result<Checkout<'a>> {
        let body = self.announce();
        wait::until("the key is free", DELIVERY_TIMEOUT, async || {
            let started = self.submit(&body).await.transpose();
            if started.is_none() {
                sleep(POLL_INTERVAL).await;
            }
            Ok(started)
        })
        .await?
    }

    async fn try_start(self) -> anyhow::Result<Option<Checkout<'a>>> {
        self.submit(&self.announce()).await
    }

    /// Records that the saga is about to be started, and returns it as JSON.
    fn announce(&self) -> Value {
        let [pay, refund, ship] = message_keys(&self.key);
        let message = |key: &str| {
            let content = self.job.announce(key, None)["content"].take();
            json!({ "message_type": "soak", "content": content })
        };
        let wait = |step| {
            let seconds = if self.short_wait == Some(step) { SHORT_WAIT } else { LONG_WAIT };
            json!({ "timeout_seconds": seconds })
        };
        let body = json!({
            "key": self.job.key,
            "tenant": self.job.tenant(),
            "timeout_seconds": SAGA_TIMEOUT,
            "on_end": { "message_type": SAGA_END_TYPE, "context": self.key },
            "steps": [
                {
                    "name": PAY,
                    "target_service": PUSHED,
                    "action": message(&pay),
                    "compensation": message(&refund),
                    "wait": wait(PAY),
                },
                { "name": APPROVE, "wait": wait(APPROVE) },
                { "name": SHIP, "target_service": PUSHED, "action": message(&ship), "pivot": true },
            ],
        });

        let steps = vec![
            WaitingStep { name: PAY.into(), action: Some(pay), compensation: Some(refund), waits: true },
            WaitingStep { name: APPROVE.into(), action: None, compensation: None, waits: true },
            WaitingStep { name: SHIP.into(), action: Some(ship), compensation: None, waits: false },
        ];
        let saga = WaitingSaga { key: self.key.clone(), saga_key: self.job.key.clone(), steps };
        self.job.world.record(Event::SagaSent(saga));
        body
    }

    /// `None` if another saga holds the key.
    async fn submit(&self, body: &Value) -> anyhow::Result<Option<Checkout<'a>>> {
        let Self { job, key, .. } = self;
        let response = job.world.api.call_with_key(Method::POST, "/sagas", Some(key), Some(body)).await?;
        if response.code() == "HUB-1704" {
            job.world.record(Event::KeyHeld { saga: key.clone() });
            return Ok(None);
        }

        let id = job.accepted(key, &response.success()?.body["id"])?;
        Ok(Some(Checkout { job, key: key.clone(), id }))
    }
}

/// The keys of a checkout's payment, refund and shipment.
fn message_keys(saga: &str) -> [String; 3] {
    [PAY, "refund", SHIP].map(|name| format!("{saga}.{name}"))
}

/// A checkout that has started.
struct Checkout<'a> {
    job: &'a Job<'a>,
    key: String,
    id: String,
}

impl Checkout<'_> {
    /// Waits until the saga waits at this step, or has ended.
    async fn await_wait(&self, step: &str) -> anyhow::Result<()> {
        wait::until("the saga waits", DELIVERY_TIMEOUT, async || {
            let saga = self.job.world.api.get(&format!("/sagas/{}", self.id)).await?;
            let is_waiting = saga["step"] == step && saga["waiting_for"]["reason"] == "signal";
            if is_waiting || saga["ended_at"].is_string() {
                return Ok(Some(()));
            }
            sleep(POLL_INTERVAL).await;
            Ok(None)
        })
        .await
    }

    async fn await_end(&self) -> anyhow::Result<Value> {
        wait::until("the saga ends", DELIVERY_TIMEOUT, async || {
            let saga = self.job.world.api.get(&format!("/sagas/{}?wait=3", self.id)).await?;
            anyhow::ensure!(saga["ended_at"].is_string(), "{saga}");
            Ok(Some(saga))
        })
        .await
    }

    /// Waits for the end, and records what the saga shows then.
    async fn finish(&self) -> anyhow::Result<()> {
        let saga = self.await_end().await?;
        let steps = saga["steps"].as_array().context("a saga has steps")?;
        let waits = steps.iter().filter(|step| step["wait"].is_object()).map(wait_state);
        let waits = waits.collect::<anyhow::Result<_>>()?;
        self.job.world.record(Event::WaitsShown { saga: self.key.clone(), waits });

        let [pay, refund, ship] = message_keys(&self.key);
        let steps =
            vec![Step { action: pay, compensation: Some(refund) }, Step { action: ship, compensation: None }];
        let completed = saga["status"] == "completed";
        self.job.world.record(Event::SagaEnded { key: self.key.clone(), steps, completed });
        Ok(())
    }

    /// The value that lets this step go on. No other step or saga has the same.
    fn value(&self, step: &str) -> SignalContent {
        SignalContent::Value(format!("{}.{step}.yes", self.key))
    }

    async fn signal(&self, step: &str) -> anyhow::Result<()> {
        self.send(step, self.value(step)).await
    }

    /// Repeats a signal until it is answered. Half of the jobs name the saga by its key.
    async fn send(&self, step: &str, content: SignalContent) -> anyhow::Result<()> {
        let api = &self.job.world.api;
        let (signal, mut body) = self.announce(step, content);

        let response = if self.job.number.is_multiple_of(2) {
            body["key"] = json!(self.job.key);
            api.call_with_key(Method::POST, "/sagas/signal", Some(&self.key), Some(&body)).await?
        } else {
            api.call(Method::POST, &format!("/sagas/{}/signal", self.id), Some(&body)).await?
        };
        self.answered(signal, &response)
    }

    async fn signal_once(&self, step: &str) -> anyhow::Result<()> {
        let (signal, body) = self.announce(step, self.value(step));
        let path = format!("/sagas/{}/signal", self.id);

        match self.job.world.api.call_once(Method::POST, &path, None, Some(&body)).await {
            Err(_) | Ok(ApiResponse { status: 503 | 504, .. }) => Ok(()),
            Ok(response) => self.answered(signal, &response),
        }
    }

    /// Records that a signal is about to be sent, and returns it with its JSON.
    fn announce(&self, step: &str, content: SignalContent) -> (Signal, Value) {
        let body = match &content {
            SignalContent::Value(value) => json!({ "step": step, "value": value }),
            SignalContent::Reject(reason) => json!({ "step": step, "reject": reason }),
        };
        let signal = Signal { saga: self.key.clone(), step: step.to_owned(), content };
        self.job.world.record(Event::SignalSent(signal.clone()));
        (signal, body)
    }

    fn answered(&self, signal: Signal, response: &ApiResponse) -> anyhow::Result<()> {
        let outcome = match (response.status, response.code()) {
            (200, _) => SignalOutcome::Taken,
            (409, "HUB-1705") => SignalOutcome::Late,
            (409, "HUB-1706") => SignalOutcome::Second,
            _ => anyhow::bail!("{signal:?}: {response:?}"),
        };
        self.job.world.record(Event::SignalAnswered { signal, outcome });
        self.record_id(response)
    }

    /// Aborts by key. A second call is a repeat of the first.
    async fn abort(&self) -> anyhow::Result<()> {
        let (api, body) = (&self.job.world.api, json!({ "key": self.job.key }));
        let response = api.call_with_key(Method::POST, "/sagas/abort", Some(&self.key), Some(&body)).await?;

        let outcome = match (response.status, response.code()) {
            (200, _) => AbortOutcome::Aborted,
            (202, _) => AbortOutcome::Undecided,
            (409, "HUB-1702") => AbortOutcome::TooLate,
            _ => anyhow::bail!("the abort of {}: {response:?}", self.key),
        };
        self.job.world.record(Event::AbortAnswered { saga: self.key.clone(), outcome });
        self.record_id(&response)
    }

    /// A request that has reached another saga of the key shows as a second id.
    fn record_id(&self, response: &ApiResponse) -> anyhow::Result<()> {
        if response.is_success() {
            self.job.accepted(&self.key, &response.body["id"])?;
        }
        Ok(())
    }
}

fn wait_state(step: &Value) -> anyhow::Result<WaitState> {
    let text = |value: &Value| value.as_str().map(str::to_owned).with_context(|| format!("a text in {step}"));
    let signal = match &step["signal"] {
        Value::Null => None,
        signal if signal["rejects"] == true => Some(SignalContent::Reject(text(&signal["reject"])?)),
        signal => Some(SignalContent::Value(text(&signal["value"])?)),
    };

    let wait = &step["wait"];
    Ok(WaitState {
        step: text(&step["name"])?,
        signal,
        began: wait["began_at"].is_string(),
        timed_out: wait["timed_out"] == true,
    })
}
