//! Settings of the HTTP API.

use std::time::Duration;

use hub_core::backlog::BacklogLimits;
use hub_core::limit::Rates;
use hub_core::message::Limits;
use hub_core::saga;
use hub_core::time::Timestamp;

/// Limits, timeouts and access without a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Limits on one message.
    pub limits: Limits,
    /// Limits on all messages of a caller and of a target, over the whole cluster; none by default.
    pub rates: Rates,
    /// The limits that the store puts on each backlog, for dry runs.
    pub backlog: BacklogLimits,
    /// The limit on the bytes of all dead letters, at which messages are refused; none by default.
    pub dead_letter_bytes: Option<u64>,
    /// Age at which a message that is still open becomes a dead letter, unless its target says otherwise;
    /// default 7 days.
    pub max_age: Duration,
    /// The `max_concurrency` of a registration that names none; by default, the cluster decides.
    pub default_max_concurrency: Option<u16>,
    /// The delivery slots of this node; default 1,024.
    pub delivery_slots: u32,
    /// How long the store keeps messages in a final state; default 7 days.
    pub retention: Duration,
    /// An earlier, shorter retention may have deleted the messages that had finished at this time.
    pub deleted_until: Timestamp,
    /// Time for one request's work, once its body has arrived; default 10 s.
    pub deadline: Duration,
    /// Time for operations that wait for something to happen (drain, transfer, test message); default 60 s.
    pub long_deadline: Duration,
    /// Default time for which a transaction may stay active; default 60 s.
    pub transaction_timeout: Duration,
    /// Most open transactions at a time; requests above the limit get 429. Default 10,000.
    pub max_transactions: u64,
    /// Limits on the open sagas; a start above them gets 429.
    pub saga_limits: saga::Limits,
    /// How long a response waits for all participants to follow a decision; default 2 s.
    pub transaction_wait: Duration,
    /// Time for a request's body to arrive; default 10 s.
    pub body_timeout: Duration,
    /// Most bytes in a batch; default 16 MiB.
    pub max_batch_bytes: usize,
    /// Most bytes in an atomic batch, and in a request with messages of a transaction; default 4 MiB.
    pub max_atomic_bytes: usize,
    /// Most messages in a batch; default 1,000.
    pub max_batch_messages: usize,
    /// Most requests at a time; requests above the limit get 503. Default 4,096.
    pub max_in_flight: usize,
    /// Most clients that wait for changes at a time, at most half of `max_in_flight`; requests above the
    /// limit get 503. Default 1,000.
    pub max_watches: usize,
    /// Most bytes of request bodies in memory at a time; requests above the limit get 503. Default 256 MiB.
    pub max_body_memory: usize,
    /// Whether `/metrics` needs no token; default true.
    pub open_metrics: bool,
    /// Whether `/docs` and `/openapi.json` need no token; default true.
    pub open_docs: bool,
    /// Whether this node serves pages for people under `/ui`; default false.
    pub pages: bool,
    /// Origins whose pages may call the hub from a browser, as browsers write them. Read when the server
    /// starts; default none.
    pub cors_origins: Vec<String>,
    /// Whether successful requests are logged at `info`, too. Default false: they are logged at `debug`.
    pub log_requests: bool,
    /// This software's version, as `/health` and the OpenAPI document show it.
    pub version: String,
}

impl Options {
    /// Clients that wait for changes must not use up the limit on requests in flight.
    pub(crate) fn watch_limit(&self) -> usize {
        self.max_watches.min(self.max_in_flight / 2)
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            rates: Rates::default(),
            backlog: BacklogLimits::default(),
            dead_letter_bytes: None,
            default_max_concurrency: None,
            delivery_slots: 1_024,
            retention: Duration::from_secs(7 * 24 * 3600),
            deleted_until: Timestamp::EPOCH,
            max_age: Duration::from_secs(7 * 24 * 3600),
            deadline: Duration::from_secs(10),
            long_deadline: Duration::from_secs(60),
            transaction_timeout: Duration::from_secs(60),
            max_transactions: 10_000,
            saga_limits: saga::Limits::DEFAULT,
            transaction_wait: Duration::from_secs(2),
            body_timeout: Duration::from_secs(10),
            max_batch_bytes: 16 << 20,
            max_atomic_bytes: 4 << 20,
            max_batch_messages: 1_000,
            max_in_flight: 4_096,
            max_watches: 1_000,
            max_body_memory: 256 << 20,
            open_metrics: true,
            open_docs: true,
            pages: false,
            cors_origins: Vec::new(),
            log_requests: false,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }
}
