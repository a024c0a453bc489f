//! Measurements at a steady load: messages one by one or in batches, the delivery patterns, sagas, registry
//! writes, reads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hub_core::hash::StableHash;
use hub_core::topic::copy_id;
use hub_platform::{HAS_PROCESS_USAGE, process_usage};
use hub_types::enums::SagaStatus;
use hub_types::saga::SagaView;
use hyper::{Method, StatusCode, Uri};
use message_hub_client::{AcceptedView, source};
use serde::Deserialize;

use super::connection::HttpResponse;
use super::consumers::{self, Consumers};
use super::content::incompressible_text;
use super::harness::{SENDER, TOPIC};
use super::{
    Connection, Error, Harness, IdempotencyKeys, Load, LoadClient, LoadResult, Report, SharedLedger, verify,
};

/// How long to wait for an answer.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const SAGA_STEPS: usize = 3;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// One message a request.
    Messages,
    /// One message a request, and then a request that reads it.
    ReadBack,
    /// This many messages a request.
    Batch(usize),
    /// This many messages a request. The client then receives and acks as many, so no backlog builds up.
    PulledBatch(usize),
    /// One publication a request. Each target gets a copy, and the copies are counted.
    Topic,
    /// One message with an ordering key a request.
    Ordered {
        /// Keys of each target.
        keys: u32,
    },
    /// One message a request, which a consumer pulls.
    Pull,
    /// One message a request, which waits for the reply.
    Reply,
    /// One saga a request, which waits for its end. The ledger has its messages.
    Saga,
    /// Registrations that change something.
    Control,
    /// Reads of a service: fresh on any node, or from the node's own view.
    Reads {
        /// From the node's own view.
        stale: bool,
    },
}

/// How it is measured.
#[derive(Clone, Copy, Debug)]
pub struct SteadyOptions {
    /// What to measure.
    pub operation: Operation,
    /// Number of concurrent clients.
    pub clients: usize,
    /// Duration of the measurement.
    pub duration: Duration,
    /// Duration of the warm-up before it, which does not count.
    pub warm_up: Duration,
    /// Requests a second, all clients together; as fast as possible if `None`.
    pub rate: Option<f64>,
    /// Approximate size of each message's content, in bytes.
    pub content_bytes: usize,
    /// The idempotency keys of requests that send messages or start sagas.
    pub keys: IdempotencyKeys,
    /// Whether deliveries are on.
    pub deliver: bool,
    /// How long to wait for further deliveries after the last one.
    pub idle_timeout: Duration,
    /// Self-check: one arrival is lost on purpose.
    pub lose_one: bool,
}

/// Runs the measurement; `progress` gets progress messages.
///
/// # Errors
/// When the measurement cannot be made; lost messages are not an error but part of the report.
pub async fn run(
    harness: &Harness,
    options: &SteadyOptions,
    progress: &dyn Fn(&str),
) -> Result<Report, Error> {
    if options.operation == Operation::Topic {
        harness.subscribe_targets().await?;
    }
    if options.operation.is_pulled() {
        consumers::register_for_pull(harness).await?;
    }
    let mut consumers =
        (options.operation == Operation::Pull).then(|| Consumers::start(harness)).transpose()?;
    let mut clients = clients(harness, options)?;
    if !options.warm_up.is_zero() {
        progress("warming up");
        Load { duration: options.warm_up, rate: options.rate }.run(&mut clients).await?;
    }
    harness.ledger.lock().reset_latencies();
    if options.lose_one {
        harness.ledger.lose_one();
    }
    let before = harness.usage();
    let own_before = process_usage(std::process::id()).unwrap_or_default();
    let delivered_before = harness.ledger.lock().totals().delivered;
    progress(&format!("measuring for {:.0} s", options.duration.as_secs_f64()));
    let outcome = Load { duration: options.duration, rate: options.rate }.run(&mut clients).await?;
    let delivered = harness.ledger.lock().totals().delivered.saturating_sub(delivered_before);
    let own_used = process_usage(std::process::id()).unwrap_or_default().cpu_s - own_before.cpu_s;
    let mut report = report(harness, options, &outcome, delivered);
    report.generator_cpu_s = HAS_PROCESS_USAGE.then_some(own_used);
    if matches!(options.operation, Operation::PulledBatch(_)) {
        // A client whose call has failed leaves messages behind.
        consumers = Some(Consumers::start(harness)?);
    }
    if options.operation.has_messages() {
        add_totals(harness, options, &mut report, progress).await?;
    }
    report.failures.extend(consumers.into_iter().flat_map(Consumers::stop));
    report.node_usage = harness.used_since(&before).await;
    let written: u64 = report.node_usage.iter().map(|usage| usage.written_bytes).sum();
    if !report.node_usage.is_empty() && outcome.units > 0 {
        report.written_bytes_per_message = Some(written as f64 / outcome.units as f64);
    }
    Ok(report)
}

impl Operation {
    const fn has_messages(self) -> bool {
        !matches!(self, Self::Control | Self::Reads { .. })
    }

    const fn is_pulled(self) -> bool {
        matches!(self, Self::Pull | Self::PulledBatch(_))
    }

    fn name(self) -> String {
        match self {
            Self::Messages => "messages".to_owned(),
            Self::ReadBack => "messages, each read back".to_owned(),
            Self::Batch(size) => format!("batch of {size}"),
            Self::PulledBatch(size) => format!("batch of {size}, received and acked in batches"),
            Self::Topic => "copies of publications".to_owned(),
            Self::Ordered { keys } => {
                format!("ordered, {} for each target", crate::pluralize(keys as usize, "key"))
            }
            Self::Pull => "pull".to_owned(),
            Self::Reply => "request and reply".to_owned(),
            Self::Saga => format!("sagas of {SAGA_STEPS} steps; accepted/s counts completed sagas"),
            Self::Control => "control".to_owned(),
            Self::Reads { stale: false } => "reads".to_owned(),
            Self::Reads { stale: true } => "stale reads".to_owned(),
        }
    }
}

/// Waits for the last deliveries (or checks the store), and adds the totals to the report.
async fn add_totals(
    harness: &Harness,
    options: &SteadyOptions,
    report: &mut Report,
    progress: &dyn Fn(&str),
) -> Result<(), Error> {
    let ended = source::instant();
    if options.deliver {
        progress("waiting for the last deliveries");
        harness.ledger.wait_settled(options.idle_timeout).await;
        if harness.ledger.lock().totals().missing() == 0 {
            report.drain_s = Some(ended.elapsed().as_secs_f64());
        }
    }
    let totals = harness.ledger.lock().totals();
    report.accepted = totals.accepted;
    report.duplicated = totals.duplicates;
    report.unanswered = totals.unanswered;
    if options.deliver {
        report.delivered = totals.delivered;
        report.lost = totals.missing();
        // The messages of a saga have arrived before its response.
        report.delivery =
            (!matches!(options.operation, Operation::Saga)).then(|| harness.ledger.lock().latency());
        report.missing = verify::statuses(harness, 20).await;
    } else {
        progress("looking every message up in the store");
        report.delivered = verify::count_stored(harness).await?;
        report.lost = report.accepted.saturating_sub(report.delivered);
    }
    Ok(())
}

fn report(harness: &Harness, options: &SteadyOptions, outcome: &LoadResult, delivered: u64) -> Report {
    let seconds = outcome.elapsed.as_secs_f64().max(f64::EPSILON);
    let messages = options.operation.has_messages();
    Report {
        subject: options.operation.name(),
        nodes: harness.nodes(),
        clients: options.clients,
        rate: options.rate,
        deliver: messages.then_some(options.deliver),
        idempotency_keys: messages.then_some(options.keys),
        seconds,
        accepted_per_s: outcome.units as f64 / seconds,
        delivered_per_s: (messages && options.deliver).then(|| delivered as f64 / seconds),
        accept: outcome.latency,
        delivery: None,
        drain_s: None,
        accepted: outcome.units,
        delivered: 0,
        lost: 0,
        duplicated: 0,
        unanswered: 0,
        missing: Vec::new(),
        failures: outcome.failures.clone(),
        written_bytes_per_message: None,
        node_usage: Vec::new(),
        generator_cpu_s: None,
        file_system: harness.file_system.clone(),
        processors: std::thread::available_parallelism().map_or(1, usize::from),
    }
}

/// Creates the clients for the subject, with one connection each.
///
/// # Errors
/// When an address is not plain http.
pub fn clients(harness: &Harness, options: &SteadyOptions) -> Result<Vec<Client>, Error> {
    let path = match options.operation {
        Operation::Messages
        | Operation::Topic
        | Operation::Ordered { .. }
        | Operation::Pull
        | Operation::ReadBack => "/api/v1/messages".to_owned(),
        Operation::Reply => "/api/v1/messages?wait=10".to_owned(),
        Operation::Saga => "/api/v1/sagas?wait=10".to_owned(),
        Operation::Batch(_) | Operation::PulledBatch(_) => "/api/v1/messages/batch?atomic=false".to_owned(),
        Operation::Control => "/api/v1/services/register".to_owned(),
        Operation::Reads { stale } => {
            let target = harness.targets.first().map(String::as_str).unwrap_or_default();
            format!("/api/v1/services/{target}{}", if stale { "?consistency=stale" } else { "" })
        }
    };
    let path: Uri = path.parse().map_err(|error| Error::Usage(format!("{path}: {error}")))?;
    let receiver = harness.receiver_url()?.as_str().trim_end_matches('/').to_owned();
    let connections = harness.connections(options.clients)?;
    if options.operation == Operation::Control {
        (0..options.clients).for_each(|number| harness.track_service(own_service(number)));
    }
    let subscribers: Arc<[String]> = harness.targets.as_slice().into();
    let client = |(number, connection)| Client {
        subscribers: Arc::clone(&subscribers),
        connection,
        path: path.clone(),
        operation: options.operation,
        keys: if options.operation.has_messages() { options.keys } else { IdempotencyKeys::None },
        ledger: Arc::clone(&harness.ledger),
        target: harness.targets.get(number % harness.targets.len().max(1)).cloned().unwrap_or_default(),
        padding: incompressible_text(options.content_bytes.saturating_sub(r#"{"n":123456,"pad":""}"#.len())),
        number,
        sent: 0,
        receiver: receiver.clone(),
    };
    Ok(connections.into_iter().enumerate().map(client).collect())
}

/// The service that a client registers again and again.
fn own_service(client: usize) -> String {
    format!("bench-c{client}")
}

/// One client of any subject.
pub struct Client {
    connection: Connection,
    path: Uri,
    operation: Operation,
    keys: IdempotencyKeys,
    ledger: Arc<SharedLedger>,
    target: String,
    /// Those that get a copy of a publication, or the steps of a saga.
    subscribers: Arc<[String]>,
    padding: String,
    number: usize,
    sent: u64,
    receiver: String,
}

impl Client {
    /// The same client, but it sends to `target` and records in `ledger`.
    pub(super) fn sending_to(self, target: &str, ledger: &Arc<SharedLedger>) -> Self {
        Self { target: target.to_owned(), ledger: Arc::clone(ledger), ..self }
    }

    /// Appends a message. The JSON is built by hand: all parts are our own and need no escaping.
    fn push_message(&self, out: &mut String, number: u64) -> Result<(), String> {
        use std::fmt::Write as _;

        // Writing to a string cannot fail.
        let _infallible = match self.operation {
            Operation::Topic => write!(out, r#"{{"topic":"{TOPIC}""#),
            Operation::Ordered { keys } => {
                let key = StableHash::default().number(self.number as u64).number(number).finish()
                    % u64::from(keys);
                write!(out, r#"{{"target_service":"{}","ordering_key":"{key}""#, self.target)
            }
            _ => write!(out, r#"{{"target_service":"{}""#, self.target),
        };
        if let Some(id) = self.keys.correlation_id()? {
            let _infallible = write!(out, r#","metadata":{{"correlation_id":"{id}"}}"#);
        }
        let _infallible = write!(
            out,
            r#","sender_service":"{SENDER}","message_type":"bench","content":{{"n":{number},"pad":"{}"}}}}"#,
            self.padding
        );
        Ok(())
    }

    fn saga(&self) -> String {
        let message =
            format!(r#"{{"message_type":"bench","content":{{"n":{},"pad":"{}"}}}}"#, self.sent, self.padding);
        let step = |(number, target)| {
            format!(
                r#"{{"name":"s{number}","target_service":"{target}","action":{message},"compensation":{message}}}"#
            )
        };
        let steps: Vec<String> = (0..SAGA_STEPS).zip(self.subscribers.iter().cycle()).map(step).collect();
        format!(r#"{{"sender_service":"{SENDER}","steps":[{}]}}"#, steps.join(","))
    }

    async fn read(&mut self, id: u128) -> Result<(), String> {
        let path = format!("{}/{}", self.path, uuid::Uuid::from_u128(id));
        let path: Uri = path.parse().map_err(|error| format!("{path}: {error}"))?;
        let reply = self.connection.request(Method::GET, &path, None, Bytes::new(), REQUEST_TIMEOUT).await?;
        if reply.status.is_success() { Ok(()) } else { Err(failure_reason(&reply)) }
    }

    /// Receives and acks `count` messages of its target.
    async fn consume(&mut self, mut count: u64) -> Result<(), String> {
        while count > 0 {
            match consumers::consume(&mut self.connection, &self.target, count, &self.ledger).await? {
                0 => return Err("no message in time".to_owned()),
                received => count = count.saturating_sub(received),
            }
        }
        Ok(())
    }

    fn body(&self) -> Result<String, String> {
        let mut body = String::with_capacity(256 + self.padding.len());
        match self.operation {
            Operation::Messages
            | Operation::Topic
            | Operation::Ordered { .. }
            | Operation::Pull
            | Operation::Reply
            | Operation::ReadBack => self.push_message(&mut body, self.sent)?,
            Operation::Batch(size) | Operation::PulledBatch(size) => {
                body.push_str(r#"{"messages":["#);
                for item in 0..size {
                    if item > 0 {
                        body.push(',');
                    }
                    self.push_message(&mut body, self.sent)?;
                }
                body.push_str("]}");
            }
            Operation::Control => {
                body = format!(
                    r#"{{"name":"{}","instances":[{{"id":"i","url":"{}"}}],"health_check":{{"kind":"none"}},"metadata":{{"n":"{}"}}}}"#,
                    own_service(self.number),
                    self.receiver,
                    self.sent
                );
            }
            Operation::Saga => body = self.saga(),
            Operation::Reads { .. } => {}
        }
        Ok(body)
    }
}

impl LoadClient for Client {
    async fn send(&mut self) -> Result<u64, String> {
        self.sent += 1;
        let body = Bytes::from(self.body()?);
        let key = self.keys.header()?;
        let method =
            if matches!(self.operation, Operation::Reads { .. }) { Method::GET } else { Method::POST };
        let reply = self.connection.request(method, &self.path, key.as_ref(), body, REQUEST_TIMEOUT).await?;
        if !reply.status.is_success() {
            return Err(failure_reason(&reply));
        }
        match self.operation {
            Operation::Messages
            | Operation::Ordered { .. }
            | Operation::Pull
            | Operation::Reply
            | Operation::ReadBack => {
                let id = message_id(&reply.body).ok_or("a 2xx answer without an id")?;
                self.ledger.lock().accept(id, source::instant());
                if self.operation == Operation::ReadBack {
                    self.read(id).await?;
                }
                if self.operation == Operation::Reply && reply.status != StatusCode::OK {
                    return Err("no reply in time".to_owned());
                }
                Ok(1)
            }
            Operation::Topic => record_copies(&reply.body, &self.subscribers, &self.ledger),
            Operation::Saga => record_saga(&reply.body, &self.ledger),
            Operation::Batch(_) => record_batch(&reply.body, &self.ledger),
            Operation::PulledBatch(_) => {
                let accepted = record_batch(&reply.body, &self.ledger)?;
                self.consume(accepted).await?;
                Ok(accepted)
            }
            Operation::Control | Operation::Reads { .. } => Ok(1),
        }
    }
}

/// A short reason for a refusal, so that equal ones can be counted.
pub(super) fn failure_reason(reply: &HttpResponse) -> String {
    let problem = message_hub_client::Problem::parse(reply.status.as_u16(), &reply.body);
    if problem.code.is_empty() {
        format!("HTTP {}", problem.status)
    } else {
        format!("{} {}", problem.code, problem.title)
    }
}

#[derive(Deserialize)]
struct MessageRef {
    id: uuid::Uuid,
}

/// The id in the answer to one message.
pub fn message_id(body: &[u8]) -> Option<u128> {
    serde_json::from_slice::<MessageRef>(body).ok().map(|accepted| accepted.id.as_u128())
}

/// Records the copies that an accepted publication promises.
fn record_copies(body: &[u8], subscribers: &[String], ledger: &SharedLedger) -> Result<u64, String> {
    let AcceptedView { id, created_at, .. } =
        serde_json::from_slice(body).map_err(|_| "a 2xx answer without an id")?;
    let now = source::instant();
    for subscriber in subscribers {
        ledger.lock().accept(copy_id(id, created_at, subscriber).0.as_u128(), now);
    }
    Ok(subscribers.len() as u64)
}

/// Records the messages of a saga; fails unless it is completed.
fn record_saga(body: &[u8], ledger: &SharedLedger) -> Result<u64, String> {
    let saga: SagaView = serde_json::from_slice(body).map_err(|_| "a 2xx answer without a saga")?;
    if saga.status != SagaStatus::Completed.into_str() {
        return Err(format!("the saga is {}", saga.status));
    }
    for message in saga.steps.iter().flat_map(|step| &step.messages) {
        ledger.lock().accept(message.id.0.as_u128(), source::instant());
    }
    Ok(1)
}

/// Records every accepted message of a batch; fails if any was refused.
fn record_batch(body: &[u8], ledger: &SharedLedger) -> Result<u64, String> {
    #[derive(Deserialize)]
    struct Item {
        id: Option<uuid::Uuid>,
        code: Option<String>,
    }
    #[derive(Deserialize)]
    struct Batch {
        results: Vec<Item>,
    }
    let batch: Batch =
        serde_json::from_slice(body).map_err(|_| "a 2xx answer that could not be parsed".to_owned())?;
    let now = source::instant();
    let mut accepted = 0;
    let mut refused = None;
    let mut ledger = ledger.lock();
    for item in batch.results {
        match (item.id, item.code) {
            (Some(id), None) => {
                ledger.accept(id.as_u128(), now);
                accepted += 1;
            }
            (_, code) => refused = Some(code.unwrap_or_else(|| "no id".to_owned())),
        }
    }
    refused.map_or(Ok(accepted), |code| Err(format!("part of a batch refused: {code}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found() {
        let id = uuid::Uuid::from_u128(0x0192_0000_0000_7000_8000_0000_0000_0001);
        let body = format!(r#"{{"id":"{id}","status":"pending","created_at":"x"}}"#);
        assert_eq!(message_id(body.as_bytes()), Some(id.as_u128()));
        assert_eq!(message_id(b"{}"), None);
    }

    #[test]
    fn a_batch_is_written_down_item_by_item() {
        let ledger = SharedLedger::new().unwrap();
        let a = uuid::Uuid::from_u128(1);
        let b = uuid::Uuid::from_u128(2);
        let good =
            format!(r#"{{"results":[{{"id":"{a}","status":"pending"}},{{"id":"{b}","status":"pending"}}]}}"#);
        assert_eq!(record_batch(good.as_bytes(), &ledger), Ok(2));
        let mixed = format!(
            r#"{{"results":[{{"id":"{}","status":"pending"}},{{"status":422,"code":"HUB-1003"}}]}}"#,
            uuid::Uuid::from_u128(3)
        );
        assert!(record_batch(mixed.as_bytes(), &ledger).unwrap_err().contains("HUB-1003"));
        assert_eq!(ledger.lock().totals().accepted, 3);
    }
}
