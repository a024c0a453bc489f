//! Exports spans with the SDK's batch processor. Adds what the SDK lacks: the counts of sent and dropped
//! spans, retries for as long as the collector is down, and one log line for each outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hub_core::backoff::Backoff;
use hub_core::port::IdSource;
use hub_tls::TrustError;
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanExporter, SpanProcessor,
};
use parking_lot::Mutex;
use prometheus::{IntCounter, Registry, register_int_counter_vec_with_registry};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::client::{ExportError, OtlpClient};
use crate::recorder::Recorder;
use crate::settings::Options;

/// Maximum waiting spans; further ones are dropped.
const MAX_QUEUE_SIZE: usize = 4_096;
/// Maximum spans in one call.
const MAX_BATCH_SIZE: usize = 512;
/// How long to gather a batch.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// How long the collector may take to respond.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Less than half of [`EXPORT_TIMEOUT`], so that no later call uses a dead connection.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));
/// Time limit for the last spans when the node stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the export of spans cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error("the certificate authorities of the collector cannot be used")]
    Trust(#[from] TrustError),
    /// A metric of the same name exists.
    #[error("metrics could not be registered")]
    Metrics(#[from] prometheus::Error),
}

impl Options {
    /// Creates the recorder of the node called `instance`, and starts to export its spans. `authorities` is
    /// PEM text: the authorities to trust besides the public ones.
    ///
    /// # Errors
    /// The authorities cannot be used, or the metrics are registered already.
    ///
    /// # Panics
    /// Outside a Tokio runtime.
    pub fn build(
        self,
        instance: String,
        authorities: Option<&[u8]>,
        ids: Arc<dyn IdSource>,
        registry: &Registry,
    ) -> Result<(Recorder, BatchExporter), BuildError> {
        // Attributes set by the operator come later, and win.
        let instance = [KeyValue::new("service.instance.id", instance)];
        let attributes = instance.into_iter().chain(self.resource.iter().cloned());
        let resource = Resource::builder_empty().with_attributes(attributes).build();
        let client = OtlpClient::new(&self, authorities, KEEP_ALIVE)?;

        let counters = register_int_counter_vec_with_registry!(
            "hub_spans_total",
            "Trace spans of this node, by result: sent or dropped",
            &["result"],
            registry
        )?;

        let shared = Arc::new(Shared {
            client,
            resource: (&resource).into(),
            queued: AtomicUsize::new(0),
            sent: counters.with_label_values(&["sent"]),
            dropped: counters.with_label_values(&["dropped"]),
            outage: Mutex::new(None),
            stopping: CancellationToken::new(),
            aborted: CancellationToken::new(),
        });
        let exporter = RetryingExporter { shared: Arc::clone(&shared), runtime: Handle::current() };
        let config = BatchConfigBuilder::default()
            .with_max_queue_size(MAX_QUEUE_SIZE)
            .with_max_export_batch_size(MAX_BATCH_SIZE)
            .with_scheduled_delay(BATCH_DELAY)
            .build();
        let processor = BatchSpanProcessor::new(exporter, config);
        let abort = shared.aborted.clone().drop_guard();
        let queue = Arc::new(SpanQueue { processor, shared });

        let scope =
            InstrumentationScope::builder("message-hub").with_version(env!("CARGO_PKG_VERSION")).build();
        let recorder = Recorder { sampler: self.sampler, ids, scope, queue: Arc::clone(&queue) };
        Ok((recorder, BatchExporter { queue, _abort: abort }))
    }
}

/// The running export of spans. Dropping it ends the export at once.
pub struct BatchExporter {
    queue: Arc<SpanQueue>,
    _abort: DropGuard,
}

impl BatchExporter {
    /// Sends the remaining spans within a short time limit, and ends the export.
    pub async fn shutdown(self) {
        self.queue.shared.stopping.cancel();
        let queue = Arc::clone(&self.queue);
        let flush = move || queue.processor.shutdown_with_timeout(SHUTDOWN_TIMEOUT);
        if !matches!(tokio::task::spawn_blocking(flush).await, Ok(Ok(()))) {
            tracing::debug!("the last spans did not reach the collector in time");
        }
    }
}

/// Where ended spans wait for their batch.
pub(crate) struct SpanQueue {
    processor: BatchSpanProcessor,
    shared: Arc<Shared>,
}

impl SpanQueue {
    /// Never blocks. The processor does not report the spans that it drops, so the limit is enforced here.
    pub(crate) fn push(&self, span: SpanData) {
        let reserve = |queued| (queued < MAX_QUEUE_SIZE).then_some(queued + 1);
        if self.shared.queued.try_update(Ordering::AcqRel, Ordering::Acquire, reserve).is_ok() {
            self.processor.on_end(span);
        } else {
            self.shared.dropped.inc();
        }
    }
}

/// The processor's exporter. The processor has a thread of its own, but the client needs the runtime.
#[derive(Debug)]
struct RetryingExporter {
    shared: Arc<Shared>,
    runtime: Handle,
}

impl SpanExporter for RetryingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.shared.queued.fetch_sub(batch.len(), Ordering::AcqRel);
        let count = batch.len() as u64;
        let shared = Arc::clone(&self.shared);
        let export = async move {
            shared.aborted.run_until_cancelled(shared.export_with_retry(batch)).await;
        };
        self.runtime.spawn(export).await.map_err(|error| {
            self.shared.dropped.inc_by(count);
            OTelSdkError::InternalFailure(error.to_string())
        })
    }
}

/// State shared by the queue and the exporter.
#[derive(Debug)]
struct Shared {
    client: OtlpClient,
    resource: ResourceAttributesWithSchema,
    /// Spans in the processor's queue.
    queued: AtomicUsize,
    sent: IntCounter,
    dropped: IntCounter,
    outage: Mutex<Option<Outage>>,
    /// Ends backoffs and retries.
    stopping: CancellationToken,
    /// Ends the call in progress, too.
    aborted: CancellationToken,
}

/// A period in which the collector accepts no spans.
#[derive(Debug)]
struct Outage {
    /// How many spans had been dropped when it began.
    dropped_before: u64,
    backoff: Backoff,
}

impl Shared {
    /// Sends one batch, and retries while the collector may accept it later.
    async fn export_with_retry(&self, batch: Vec<SpanData>) {
        let count = batch.len() as u64;
        let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        let request = ExportTraceServiceRequest { resource_spans };
        loop {
            let error = match timeout(EXPORT_TIMEOUT, self.client.export(&request)).await {
                Ok(Ok(rejected)) => {
                    let rejected = rejected.min(count);
                    self.sent.inc_by(count - rejected);
                    self.dropped.inc_by(rejected);
                    self.record_success();
                    return;
                }
                Ok(Err(error)) => error,
                Err(_) => ExportError { reason: "it does not answer".to_owned(), is_retryable: true },
            };
            let backoff = self.record_failure(&error.reason);
            let is_lost = !error.is_retryable || self.stopping.is_cancelled();
            if is_lost {
                self.dropped.inc_by(count);
            }
            // A stopping node skips the backoff, and tries once more.
            self.stopping.run_until_cancelled(sleep(backoff)).await;
            if is_lost {
                return;
            }
        }
    }

    /// Logs the first failure of an outage. Returns how long to wait before the next call.
    fn record_failure(&self, reason: &str) -> Duration {
        let mut outage = self.outage.lock();
        let outage = outage.get_or_insert_with(|| {
            tracing::warn!(
                reason,
                "the trace collector accepts no spans: a limited number wait, the rest are dropped"
            );
            Outage { dropped_before: self.dropped.get(), backoff: RETRY_BACKOFF }
        });
        outage.backoff.next_delay()
    }

    fn record_success(&self) {
        if let Some(outage) = self.outage.lock().take() {
            let dropped = self.dropped.get().saturating_sub(outage.dropped_before);
            tracing::info!(dropped, "the trace collector accepts spans again");
        }
    }
}
