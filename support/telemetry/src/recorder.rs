//! Spans from beginning to end. Recording never blocks: spans that do not fit into the queue are dropped and
//! counted.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use hub_core::hash::StableHash;
use hub_core::port::{IdSource, Span, SpanKind, Tracer, Value};
use hub_core::trace::TraceContext;
use opentelemetry::trace::{
    Link, SpanContext, SpanId, SpanKind as Kind, Status, TraceContextExt, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{Context, InstrumentationScope, KeyValue};
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, ShouldSample, SpanData, SpanEvents, SpanLinks};
use parking_lot::Mutex;

use crate::exporter::SpanQueue;

/// About as many attributes as a span gets, so that their list does not grow step by step.
const TYPICAL_ATTRIBUTES: usize = 8;

/// Records spans.
pub struct Recorder {
    pub(crate) sampler: Sampler,
    pub(crate) ids: Arc<dyn IdSource>,
    pub(crate) scope: InstrumentationScope,
    pub(crate) queue: Arc<SpanQueue>,
}

impl Recorder {
    fn random(&self) -> u64 {
        self.ids.random_below(u64::MAX - 1) + 1
    }

    fn trace_id(&self) -> TraceId {
        TraceId::from((u128::from(self.random()) << 64) | u128::from(self.random()))
    }

    fn should_sample(&self, parent: Option<&SpanContext>, trace: TraceId, kind: &Kind) -> bool {
        let parent = parent.map(|parent| Context::new().with_remote_span_context(parent.clone()));
        let result = self.sampler.should_sample(parent.as_ref(), trace, "", kind, &[], &[]);
        result.decision == SamplingDecision::RecordAndSample
    }

    /// Whether a transaction's calls are recorded. The id is hashed, since it is not random enough for the
    /// sampler.
    fn should_sample_transaction(&self, id: u128) -> bool {
        let spread = StableHash::default().bytes(&id.to_be_bytes()).finish();
        self.should_sample(None, TraceId::from(u128::from(spread)), &Kind::Internal)
    }

    fn span_data(
        &self,
        name: String,
        span_kind: Kind,
        span_context: SpanContext,
        parent: SpanId,
    ) -> SpanData {
        let now = now();
        SpanData {
            span_context,
            parent_span_id: parent,
            parent_span_is_remote: parent != SpanId::INVALID && span_kind != Kind::Internal,
            span_kind,
            name: name.into(),
            start_time: now,
            end_time: now,
            attributes: Vec::with_capacity(TYPICAL_ATTRIBUTES),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: Status::Unset,
            instrumentation_scope: self.scope.clone(),
        }
    }
}

impl Tracer for Recorder {
    fn begin(&self, name: String, kind: SpanKind, parent: Option<&str>) -> Arc<dyn Span> {
        let kind = match kind {
            SpanKind::Server => Kind::Server,
            SpanKind::Client => Kind::Client,
            SpanKind::Internal => Kind::Internal,
        };
        let given = parent.and_then(TraceContext::parse);
        let above = given.map(span_context);
        let trace = above.as_ref().map_or_else(|| self.trace_id(), SpanContext::trace_id);
        let sampled = self.should_sample(above.as_ref(), trace, &kind);
        if let (false, Some(given)) = (sampled, given) {
            return Arc::new(NonRecordingSpan(given.to_text()));
        }
        let flags = above.as_ref().map(SpanContext::trace_flags).unwrap_or_default().with_sampled(sampled);
        let state = above.as_ref().map_or(TraceState::NONE, |above| above.trace_state().clone());
        let own = SpanContext::new(trace, SpanId::from(self.random()), flags, false, state);
        let context = format_context(&own, given.and_then(|given| given.state));
        if !sampled {
            return Arc::new(NonRecordingSpan(context));
        }
        let parent = above.map_or(SpanId::INVALID, |above| above.span_id());
        let data = Mutex::new(Some(self.span_data(name, kind, own, parent)));
        Arc::new(RecordingSpan { context, data, queue: Arc::clone(&self.queue) })
    }

    fn transaction(&self, id: u128) -> Arc<str> {
        format_context(&transaction_root(id, self.should_sample_transaction(id)), None)
    }

    fn begin_transaction(&self, id: u128, begun_in: &dyn Span) {
        let first = transaction_root(id, self.should_sample_transaction(id));
        if !first.is_sampled() {
            return;
        }
        begun_in.link(&format_context(&first, None));
        let mut data = self.span_data("transaction".to_owned(), Kind::Internal, first, SpanId::INVALID);
        data.links.links.extend(link(&begun_in.context()));
        self.queue.push(data);
    }
}

/// The root span of a transaction's trace. All nodes derive the same one from its id.
fn transaction_root(id: u128, sampled: bool) -> SpanContext {
    let [.., a, b, c, d, e, f, g, h] = id.to_be_bytes();
    let span = SpanId::from_bytes([a, b, c, d, e, f, g, h]);
    let flags = TraceFlags::default().with_sampled(sampled);
    SpanContext::new(TraceId::from(id), span, flags, false, TraceState::NONE)
}

/// Converts a context that came from elsewhere.
fn span_context(context: TraceContext<'_>) -> SpanContext {
    // The ids are valid. A state that the library rejects is only missing in the collector.
    let trace = TraceId::from_hex(context.trace_id()).unwrap_or(TraceId::INVALID);
    let span = SpanId::from_hex(context.span_id()).unwrap_or(SpanId::INVALID);
    let state = context.state.and_then(|state| state.parse().ok()).unwrap_or(TraceState::NONE);
    SpanContext::new(trace, span, TraceFlags::new(context.flags()), true, state)
}

fn format_context(context: &SpanContext, state: Option<&str>) -> Arc<str> {
    let flags = context.trace_flags().to_u8();
    let parent = format!("00-{}-{}-{flags:02x}", context.trace_id(), context.span_id());
    TraceContext::from_headers(&parent, state).map_or_else(|| parent.as_str().into(), TraceContext::to_text)
}

fn link(context: &str) -> Option<Link> {
    TraceContext::parse(context).map(|context| Link::with_context(span_context(context)))
}

/// Collectors align the spans of many machines by their clocks.
#[expect(
    clippy::disallowed_methods,
    reason = "spans show this machine's time, as those of other services do"
)]
fn now() -> SystemTime {
    SystemTime::now()
}

/// A span that only passes on its context.
#[derive(Debug)]
struct NonRecordingSpan(Arc<str>);

impl Span for NonRecordingSpan {
    fn context(&self) -> Arc<str> {
        Arc::clone(&self.0)
    }

    fn set(&self, _key: &'static str, _value: Value) {}

    fn fail(&self, _error: &str) {}

    fn link(&self, _context: &str) {}
}

struct RecordingSpan {
    context: Arc<str>,
    /// `None` once the span has ended.
    data: Mutex<Option<SpanData>>,
    queue: Arc<SpanQueue>,
}

impl RecordingSpan {
    fn update(&self, change: impl FnOnce(&mut SpanData)) {
        if let Some(data) = self.data.lock().as_mut() {
            change(data);
        }
    }
}

impl fmt::Debug for RecordingSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Recorded").field(&self.context).finish()
    }
}

impl Span for RecordingSpan {
    fn context(&self) -> Arc<str> {
        Arc::clone(&self.context)
    }

    fn set(&self, key: &'static str, value: Value) {
        let value = match value {
            Value::Text(text) => text.into(),
            Value::Number(number) => opentelemetry::Value::I64(number),
        };
        self.update(|data| data.attributes.push(KeyValue::new(key, value)));
    }

    fn fail(&self, error: &str) {
        self.update(|data| {
            data.status = Status::error("");
            data.attributes.push(KeyValue::new("error.type", error.to_owned()));
        });
    }

    fn link(&self, context: &str) {
        self.update(|data| data.links.links.extend(link(context)));
    }
}

impl Drop for RecordingSpan {
    fn drop(&mut self) {
        let data = self.data.get_mut();
        if let Some(mut data) = data.take() {
            data.end_time = now().max(data.start_time);
            self.queue.push(data);
        }
    }
}
