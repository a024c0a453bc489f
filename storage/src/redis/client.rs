//! The connection, and the commands sent over it.

use std::future::Future;
use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::limit::{
    DemandResult, LimitDecision, LimitKey, LimitOutcome, LimitRequest, MAX_PERMITS, PermitDemand, Rate,
};
use hub_core::message::Record;
use redis::aio::ConnectionManager;
use redis::{ErrorKind, RedisResult, Script, ServerErrorKind};

use super::error::ClientError;
use super::options::Options;
use super::router::{Connection, Router};

/// Larger messages are not cached: they would evict messages that are requested more often.
const MAX_CACHED_BYTES: usize = 64 << 10;
/// The format of cached messages. It is part of their keys, so that versions do not read each other's.
const RECORD_FORMAT_VERSION: u32 = 1;

/// One connection that many callers share; it is set up again when it breaks.
pub(super) struct CacheClient {
    router: Router,
    script: Script,
    namespace: String,
    generation: u64,
    timeout: Duration,
}

impl CacheClient {
    pub(super) fn new(options: &Options) -> Result<Self, ClientError> {
        Ok(Self {
            router: Router::new(options)?,
            script: Script::new(include_str!("take.lua")),
            namespace: options.namespace.clone(),
            generation: options.generation,
            timeout: options.timeout,
        })
    }

    /// Replaces the connection: one that broke unnoticed, or was refused once, does not recover by itself.
    pub(super) fn reconnect(&self) -> Result<(), ClientError> {
        self.router.reconnect()
    }

    /// See [`Router::reload_url`].
    pub(super) async fn reload_url(&self) {
        self.router.reload_url().await;
    }

    /// The prefix of all keys.
    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The cluster's generation, which increases with recoveries and restores.
    pub(super) const fn generation(&self) -> u64 {
        self.generation
    }

    /// Decides about all demands of a request.
    pub(super) async fn take(&self, request: &LimitRequest) -> Result<LimitDecision, ClientError> {
        self.run_limit_script(request, self.timeout).await
    }

    /// Does what every request does, with a separate key: only this proves that requests can be answered.
    pub(super) async fn health_check(&self, limit: Duration) -> Result<(), ClientError> {
        let rate = Rate::every(Duration::from_micros(1), MAX_PERMITS);
        let demand = PermitDemand { key: LimitKey::Caller("".into()), rate, permits: 1 };
        self.run_limit_script(&LimitRequest { caller: Some(demand), ..LimitRequest::default() }, limit)
            .await
            .map(|_| ())
    }

    /// A cached message.
    pub(super) async fn get_record(&self, id: MessageId) -> Result<Option<Record>, ClientError> {
        let key = self.record_key(id);
        let kept: Option<Vec<u8>> = self
            .call(self.timeout, |mut manager| {
                let command = redis::cmd("GET").arg(&key).to_owned();
                async move { command.query_async(&mut manager).await }
            })
            .await?;
        // An unreadable message counts as missing.
        Ok(kept.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Caches a message for a while.
    pub(super) async fn put_record(&self, record: &Record, time: Duration) -> Result<(), ClientError> {
        let Ok(bytes) = serde_json::to_vec(record) else { return Ok(()) };
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        if bytes.len() > MAX_CACHED_BYTES || millis == 0 {
            return Ok(());
        }
        let key = self.record_key(record.message.id);
        self.call(self.timeout, |mut manager| {
            let command = redis::cmd("SET").arg(&key).arg(&bytes).arg("PX").arg(millis).to_owned();
            async move { command.query_async(&mut manager).await }
        })
        .await
    }

    pub(super) async fn delete_records(&self, ids: &[MessageId]) -> Result<(), ClientError> {
        let keys: Vec<_> = ids.iter().map(|id| self.record_key(*id)).collect();
        self.call(self.timeout, |mut manager| {
            let command = redis::cmd("DEL").arg(&keys).to_owned();
            async move { command.query_async(&mut manager).await }
        })
        .await
    }

    fn record_key(&self, id: MessageId) -> String {
        format!("{}:ended:{RECORD_FORMAT_VERSION}:{}:{id}", self.namespace, self.generation)
    }

    async fn run_limit_script(
        &self,
        request: &LimitRequest,
        limit: Duration,
    ) -> Result<LimitDecision, ClientError> {
        let numbers: Vec<i64> = self
            .call(limit, |mut manager| {
                let mut invocation = self.script.prepare_invoke();
                invocation
                    .arg(u8::from(request.atomic))
                    .arg(u8::from(request.caller.is_some()))
                    .arg(MAX_PERMITS);
                for demand in request.demands() {
                    invocation.key(rate_key(&self.namespace, &demand.key));
                    invocation.arg(interval_micros(demand.rate)).arg(demand.rate.burst()).arg(demand.permits);
                }
                async move { invocation.invoke_async(&mut manager).await }
            })
            .await?;
        let results: Option<Vec<DemandResult>> = numbers.chunks(4).map(parse_demand_result).collect();
        let strange = || ClientError::UnexpectedResponse("with unexpected values".to_owned());
        LimitDecision::from_results(request, results.ok_or_else(strange)?).ok_or_else(strange)
    }

    /// Runs a command within `limit`. Repeats it once if the connection turns out to be closed, because a
    /// server that was restarted, or that closes idle connections, can still be used. If this takes a permit
    /// twice, the caller loses one. Also repeats it once at another server of a Redis Cluster that has the
    /// keys, and once at one that is just receiving them. A server has all of them, because they share a hash
    /// tag.
    pub(super) async fn call<T, F>(
        &self,
        limit: Duration,
        command: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = RedisResult<T>>,
    {
        let again = async || match command(self.router.connection()).await {
            Err(error) if error.is_connection_dropped() && !error.is_connection_refusal() => {
                command(self.router.connection()).await
            }
            done => done,
        };
        let attempts = async {
            let mut done = again().await;
            if let Some(address) = redirect_address(&done, ServerErrorKind::Moved) {
                self.router.follow_redirect(address)?;
                done = again().await;
            }
            // Only for this command: others may need keys that have not been moved yet.
            if let Some(address) = redirect_address(&done, ServerErrorKind::Ask) {
                done = command(self.router.importing_connection(address)?).await;
            }
            done
        };
        match tokio::time::timeout(limit, attempts).await {
            Ok(Err(error)) if error.is_timeout() => Err(ClientError::Timeout(limit)),
            Ok(done) => done.map_err(ClientError::from),
            Err(_) => Err(ClientError::Timeout(limit)),
        }
    }

    /// The current connection.
    pub(super) fn manager(&self) -> ConnectionManager {
        self.router.manager()
    }
}

/// The address of another server to ask, if the command was refused for this reason.
fn redirect_address<T>(done: &RedisResult<T>, why: ServerErrorKind) -> Option<&str> {
    let error = done.as_ref().err().filter(|error| error.kind() == ErrorKind::Server(why))?;
    error.redirect_node().map(|(address, _)| address)
}

/// The key under which a rate is counted.
fn rate_key(namespace: &str, key: &LimitKey) -> String {
    match key {
        LimitKey::Caller(subject) => format!("{namespace}:rate:caller:{subject}"),
        LimitKey::Target(name) => format!("{namespace}:rate:target:{name}"),
        LimitKey::Delivery(name) => format!("{namespace}:rate:delivery:{name}"),
    }
}

/// Microseconds between two permits, with nanoseconds as decimals.
fn interval_micros(rate: Rate) -> String {
    let nanos = rate.interval_nanos();
    format!("{}.{:03}", nanos / 1_000, nanos % 1_000)
}

/// Reads the script's four numbers for one demand.
fn parse_demand_result(numbers: &[i64]) -> Option<DemandResult> {
    let [outcome, left, wait, full_in] = *numbers else { return None };
    let outcome = match outcome {
        0 => LimitOutcome::Granted,
        1 => LimitOutcome::Rejected,
        2 => LimitOutcome::NotTaken,
        _ => return None,
    };
    let micros = |number: i64| u64::try_from(number).ok().map(Duration::from_micros);
    Some(DemandResult {
        outcome,
        remaining: u32::try_from(left).ok()?,
        retry_after: micros(wait)?,
        reset_after: micros(full_in)?,
    })
}
