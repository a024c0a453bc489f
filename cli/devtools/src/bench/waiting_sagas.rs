//! Fills a cluster with sagas that wait for a signal, and measures what they cost while nothing happens.

use std::time::Duration;

use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use hub_types::saga::{SagaInput, SagaMessageInput, SagaStepInput, SagaWaitInput};
use message_hub_client::Call;
use serde::Serialize;
use serde_json::json;
use serde_json::value::to_raw_value;

use super::content::incompressible_text;
use super::harness::{SENDER, parse_name};
use super::{Error, Harness, NodeUsage};

const CONCURRENT_STARTS: usize = 256;
/// With this, the request for a saga has about 1 KB.
const CONTENT_BYTES: usize = 220;
/// Lets the last snapshot end before the nodes count as idle.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const IDLE_TIME: Duration = Duration::from_secs(30);

/// What the nodes have used while the sagas waited.
#[derive(Clone, Debug, Serialize)]
pub struct WaitingSagasReport {
    /// How many sagas wait.
    pub sagas: u32,
    /// For how long the nodes were idle.
    pub idle_s: f64,
    /// Their use in that time.
    pub node_usage: Vec<NodeUsage>,
}

impl WaitingSagasReport {
    /// A name and a value for each node.
    #[must_use]
    pub fn lines(&self) -> Vec<(String, String)> {
        let line = |usage: &NodeUsage| {
            let percent = 100.0 * usage.cpu_s / self.idle_s;
            let name = format!("node {}, idle with {} waiting sagas", usage.node, self.sagas);
            (name, format!("{percent:.1} % of a core, {} MiB", usage.rss_bytes >> 20))
        };
        self.node_usage.iter().map(line).collect()
    }
}

/// Starts `count` checkouts, which wait at their first step for a day.
///
/// # Errors
/// When the hub refuses one.
pub async fn run(
    harness: &Harness,
    count: u32,
    progress: &dyn Fn(&str),
) -> Result<WaitingSagasReport, Error> {
    let target = harness.targets.first().map_or("", String::as_str);
    let padding = incompressible_text(CONTENT_BYTES);
    let start = async |number: u32| {
        let call = Call::post("/api/v1/sagas").json(checkout(number, target, &padding)?);
        harness.client.send(call).await.map(drop).map_err(Error::from)
    };

    progress(&format!("starting {count} sagas that wait"));
    stream::iter(0..count).map(Ok).try_for_each_concurrent(CONCURRENT_STARTS, start).await?;

    progress("measuring the idle nodes");
    tokio::time::sleep(SETTLE_TIME).await;
    let before = harness.usage();
    tokio::time::sleep(IDLE_TIME).await;
    Ok(WaitingSagasReport {
        sagas: count,
        idle_s: IDLE_TIME.as_secs_f64(),
        node_usage: harness.used_since(&before).await,
    })
}

fn checkout(number: u32, target: &str, padding: &str) -> Result<String, Error> {
    let unwritable = |error: serde_json::Error| Error::Usage(format!("the saga cannot be written: {error}"));
    let message = SagaMessageInput {
        message_type: "bench".to_owned(),
        content: to_raw_value(&json!({"n": number, "pad": padding})).map_err(unwritable)?,
        metadata: None,
        priority: None,
        max_retries: None,
    };
    let message = to_raw_value(&message).map_err(unwritable)?;

    let approve = SagaStepInput {
        wait: Some(SagaWaitInput { timeout_seconds: 86_400 }),
        ..SagaStepInput::new(parse_name("approve")?)
    };
    let pay = SagaStepInput {
        target_service: Some(parse_name(target)?),
        action: Some(&message),
        compensation: Some(&message),
        ..SagaStepInput::new(parse_name("pay")?)
    };
    let ship =
        SagaStepInput { name: parse_name("ship")?, compensation: None, pivot: Some(true), ..pay.clone() };

    let saga = SagaInput {
        sender_service: Some(parse_name(SENDER)?),
        key: Some(format!("order-{number}")),
        steps: vec![approve, pay, ship],
        ..SagaInput::default()
    };
    serde_json::to_string(&saga).map_err(unwritable)
}
