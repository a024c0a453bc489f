//! Sends spans to the collector in batches. While the collector accepts none, a bounded number of them waits; the log says so
//! once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hub_core::port::IdSource;
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SpanData;
use prometheus::{IntCounter, IntCounterVec, Opts, Registry};
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::collector::{BuildError, Collector, Failure, SILENCE};
use super::recorder::{Queue, Recorder};
use super::settings::Options;

/// Maximum waiting spans; further ones are dropped.
const WAITING: usize = 4_096;
/// Maximum spans in one call.
const BATCH: usize = 512;
/// How long to gather a batch.
const GATHER: Duration = Duration::from_secs(1);
/// How long the collector may take to answer.
const LIMIT: Duration = Duration::from_secs(10);
/// The first pause after a failure; it doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// The longest pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// Time limit for the last spans when the node stops.
const LAST: Duration = Duration::from_secs(1);

/// Sends spans to the collector.
pub struct BatchExporter {
    spans: mpsc::Receiver<SpanData>,
    collector: Collector,
    resource: Vec<KeyValue>,
    sent: IntCounter,
    dropped: IntCounter,
    /// How many spans had been dropped when the collector began to fail.
    failing_since: Option<u64>,
    /// How long to wait after the next failure.
    pause: Duration,
}

impl Options {
    /// Creates the recorder and the courier. `authorities` is PEM text: the authorities to trust besides the public ones.
    ///
    /// # Errors
    /// The authorities cannot be used, or the metrics are registered already.
    pub fn build(
        self,
        authorities: Option<&[u8]>,
        ids: Arc<dyn IdSource>,
        registry: &Registry,
    ) -> Result<(Recorder, BatchExporter), BuildError> {
        let collector = Collector::new(&self, authorities, SILENCE)?;
        let opts = Opts::new("hub_spans_total", "Trace spans of this node, by result: sent or dropped");
        let counters = IntCounterVec::new(opts, &["result"])?;
        registry.register(Box::new(counters.clone()))?;
        let [sent, dropped] = ["sent", "dropped"].map(|result| counters.with_label_values(&[result]));
        let (queue, spans) = mpsc::channel(WAITING);
        let scope =
            InstrumentationScope::builder("message-hub").with_version(env!("CARGO_PKG_VERSION")).build();
        let queue = Queue { spans: queue, dropped: dropped.clone() };
        let recorder = Recorder { sampler: self.sampler, ids, scope, queue };
        let resource = self.resource;
        let failing_since = None;
        let pause = FIRST_PAUSE;
        let courier = BatchExporter { spans, collector, resource, sent, dropped, failing_since, pause };
        Ok((recorder, courier))
    }
}

impl BatchExporter {
    /// Sends the spans of the node called `instance` until `stop`, and then the remaining ones, within a short time limit. Can be
    /// called again after a panic.
    pub async fn run(&mut self, instance: String, stop: CancellationToken) {
        let late = async {
            stop.cancelled().await;
            sleep(LAST).await;
        };
        tokio::select! {
            () = self.carry(instance, &stop) => {}
            () = late => tracing::debug!("the last spans did not reach the collector in time"),
        }
    }

    async fn carry(&mut self, instance: String, stop: &CancellationToken) {
        // Attributes set by the operator come later, and win.
        let instance = [KeyValue::new("service.instance.id", instance)];
        let attributes = instance.into_iter().chain(self.resource.iter().cloned());
        let resource = Resource::builder_empty().with_attributes(attributes).build();
        let resource = ResourceAttributesWithSchema::from(&resource);
        let mut batch = Vec::with_capacity(BATCH);
        while self.gather(&mut batch, stop).await {
            self.deliver(request(std::mem::take(&mut batch), &resource), stop).await;
        }
    }

    /// Waits for a first span, and for those that follow within a moment. A stopping node does not wait. `false`: no spans
    /// are left.
    async fn gather(&mut self, batch: &mut Vec<SpanData>, stop: &CancellationToken) -> bool {
        tokio::select! {
            biased;
            _ = self.spans.recv_many(batch, BATCH) => {}
            () = stop.cancelled() => {}
        }
        let more = async {
            while batch.len() < BATCH && self.spans.recv_many(batch, BATCH - batch.len()).await > 0 {}
        };
        tokio::select! {
            biased;
            () = more => {}
            () = sleep(GATHER) => {}
            () = stop.cancelled() => {}
        }
        !batch.is_empty()
    }

    /// Sends one batch, and retries while the collector may accept it later.
    async fn deliver(&mut self, (count, spans): (u64, Bytes), stop: &CancellationToken) {
        loop {
            let failure = match timeout(LIMIT, self.collector.send(spans.clone())).await {
                Ok(Ok(rejected)) => {
                    let rejected = rejected.min(count);
                    self.sent.inc_by(count - rejected);
                    self.dropped.inc_by(rejected);
                    self.well();
                    return;
                }
                Ok(Err(failure)) => failure,
                Err(_) => Failure { reason: "it does not answer".to_owned(), may_pass: true },
            };
            self.failed(&failure.reason);
            let is_lost = !failure.may_pass || stop.is_cancelled();
            if is_lost {
                self.dropped.inc_by(count);
            }
            // A stopping node skips the pause, and tries once more.
            let _stopped = stop.run_until_cancelled(sleep(self.pause)).await;
            self.pause = (self.pause * 2).min(LONGEST_PAUSE);
            if is_lost {
                return;
            }
        }
    }

    fn failed(&mut self, reason: &str) {
        if self.failing_since.is_none() {
            self.failing_since = Some(self.dropped.get());
            tracing::warn!(
                reason,
                "the trace collector accepts no spans: a limited number wait, the rest are dropped"
            );
        }
    }

    fn well(&mut self) {
        self.pause = FIRST_PAUSE;
        if let Some(before) = self.failing_since.take() {
            let dropped = self.dropped.get().saturating_sub(before);
            tracing::info!(dropped, "the trace collector accepts spans again");
        }
    }
}

/// The number of these spans, and the encoded request that carries them.
fn request(spans: Vec<SpanData>, resource: &ResourceAttributesWithSchema) -> (u64, Bytes) {
    let count = u64::try_from(spans.len()).unwrap_or(u64::MAX);
    let resource_spans = group_spans_by_resource_and_scope(spans, resource);
    (count, ExportTraceServiceRequest { resource_spans }.encode_to_vec().into())
}
