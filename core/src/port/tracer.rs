//! Spans of this node's own work, which operators see together with those of senders and targets.

use std::fmt::Debug;
use std::sync::Arc;

/// What kind of work a span shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// A request to this node.
    Server,
    /// A request of this node to a service.
    Client,
    /// A part of either.
    Internal,
}

/// The value of an attribute of a span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Text(String),
    /// A whole number.
    Number(i64),
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Number(number)
    }
}

/// Begins spans. A node without a collector has no tracer. Never waits.
pub trait Tracer: Send + Sync + 'static {
    /// Begins a span below `parent`, a [trace context](crate::trace), or in a new trace if there is none. If
    /// the trace is not sampled, nothing is recorded.
    fn begin(&self, name: String, kind: SpanKind, parent: Option<&str>) -> Arc<dyn Span>;

    /// The context of the span that contains the calls to a transaction's participants. Every node derives it
    /// from the transaction's id.
    fn transaction(&self, id: u128) -> Arc<str>;

    /// Records that span, and links it with the one in which the transaction was begun.
    fn begin_transaction(&self, id: u128, begun_in: &dyn Span);
}

/// Work under way. It ends when the last copy is dropped.
pub trait Span: Debug + Send + Sync {
    /// The [trace context](crate::trace) for work within this span. If the span is not recorded, this is its
    /// parent's context, unchanged.
    fn context(&self) -> Arc<str>;

    fn set(&self, key: &'static str, value: Value);

    /// Marks the span as failed. `error` is a short name that is the same each time.
    fn fail(&self, error: &str);

    /// Links to a span of another trace.
    fn link(&self, context: &str);
}
