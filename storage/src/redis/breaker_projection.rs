//! The projection of breakers in a hash, and a message for each of their transitions, for programs that query
//! Redis. The hub itself bases no decision on it.
//!
//! `circuit_breakers` holds each service's breaker as JSON. `circuit_breakers:changes` announces each
//! transition once, even if another node takes over the projection, because the entry records what was
//! announced. A subscriber that missed something can read the hash.

use std::collections::HashSet;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::id::ServiceName;
use hub_core::port::{BreakerProjection, BreakerSnapshot, ProjectionError};
use redis::aio::ConnectionManager;
use redis::{RedisResult, Script};
use serde_json::Value;

use super::error::ClientError;
use super::service::Handle;
use crate::projection_json::{record, transition};

/// Maximum entries in one script, because Redis serves no other request while a script runs.
const MAX_BATCH_SIZE: usize = 100;
/// The script that writes them.
const SCRIPT: &str = include_str!("projection.lua");

/// The projection below the key prefix of one cluster.
pub struct RedisBreakerProjection {
    redis: Handle,
    script: Script,
    hash: String,
    watermark_key: String,
    channel: String,
}

/// The script's reply to `inspect`.
struct ProjectionState {
    /// Generation and revision of the last state that was projected completely.
    watermark: Option<(u64, u64)>,
    /// Number of entries.
    count: usize,
    /// For each service, the epoch up to which transitions were announced; `None` if none should be
    /// announced.
    announced: Vec<Option<u64>>,
}

impl RedisBreakerProjection {
    /// Uses the connection of the shared cache.
    #[must_use]
    pub fn new(redis: &Handle) -> Self {
        let hash = format!("{}:circuit_breakers", redis.namespace());
        Self {
            redis: redis.clone(),
            script: Script::new(SCRIPT),
            watermark_key: format!("{hash}:mark"),
            channel: format!("{hash}:changes"),
            hash,
        }
    }

    /// The hash that holds the entries.
    #[must_use]
    pub fn hash(&self) -> &str {
        &self.hash
    }

    /// The channel that announces transitions.
    #[must_use]
    pub fn channel(&self) -> &str {
        &self.channel
    }

    async fn run_script(
        &self,
        operation: &str,
        revision: u64,
        arguments: &[String],
        deadline: Instant,
    ) -> Result<Vec<i64>, ProjectionError> {
        let command = |mut connection| {
            let mut invocation = self.script.prepare_invoke();
            invocation.key(&self.hash).key(&self.watermark_key);
            invocation.arg(operation).arg(self.redis.generation()).arg(revision).arg(arguments);
            async move { invocation.invoke_async(&mut connection).await }
        };
        self.redis.execute(deadline, command).await.map_err(|error| projection_error(&error))
    }

    async fn inspect(
        &self,
        services: &[String],
        revision: u64,
        deadline: Instant,
    ) -> Result<ProjectionState, ProjectionError> {
        let numbers = self.run_script("inspect", revision, services, deadline).await?;
        let number = |number: i64| u64::try_from(number).ok();
        match &*numbers {
            [generation, watermark_revision, count, announced @ ..] if announced.len() == services.len() => {
                Ok(ProjectionState {
                    watermark: number(*generation).zip(number(*watermark_revision)),
                    count: usize::try_from(*count).unwrap_or(0),
                    announced: announced.iter().map(|epoch| number(*epoch)).collect(),
                })
            }
            _ => Err(projection_error(&ClientError::UnexpectedResponse("with unexpected values".to_owned()))),
        }
    }

    /// Services with an entry.
    async fn services(&self, deadline: Instant) -> Result<Vec<String>, ProjectionError> {
        let command = |mut connection| {
            let command = redis::cmd("HKEYS").arg(&self.hash).to_owned();
            async move { command.query_async(&mut connection).await }
        };
        self.redis.execute(deadline, command).await.map_err(|error| projection_error(&error))
    }

    /// The script's arguments for one entry: its value, and the transitions that were not announced yet.
    fn script_args(&self, snapshot: &BreakerSnapshot, announced: Option<u64>, revision: u64) -> Vec<String> {
        let mut value = record(snapshot);
        value.insert("generation".to_owned(), self.redis.generation().into());
        value.insert("revision".to_owned(), revision.into());
        let mut args = vec![snapshot.service.to_string(), Value::Object(value).to_string()];
        let transitions = &snapshot.record.transitions;
        let new: Vec<_> = transitions
            .iter()
            .filter(|change| announced.is_some_and(|announced| change.epoch > announced))
            .collect();
        args.push(new.len().to_string());
        for change in new {
            let message = Value::Object(transition(&snapshot.service, change));
            args.extend([change.epoch.to_string(), message.to_string()]);
        }
        args
    }
}

/// Writes an entry under a separate name, announces its transition, and removes it: everything that this user
/// must be allowed to do.
pub(super) async fn check_permissions(
    connection: &mut ConnectionManager,
    namespace: &str,
) -> RedisResult<()> {
    let hash = format!("{namespace}:circuit_breakers:trial");
    let watermark = format!("{hash}:mark");
    let channel = format!("{hash}:changes");
    let script = Script::new(SCRIPT);
    // A transition is announced if it came after the watermark.
    let write = [&channel, "trial", "{}", "1", "3", "{}"];
    for (operation, revision, args) in
        [("finish", 1, &[][..]), ("write", 2, &write), ("finish", 2, &["trial"])]
    {
        let mut invocation = script.key(&hash);
        invocation.key(&watermark).arg(operation).arg(0).arg(revision).arg(args);
        let _: () = invocation.invoke_async(connection).await?;
    }
    let _: () = redis::cmd("HKEYS").arg(&hash).query_async(connection).await?;
    redis::cmd("DEL").arg(&watermark).query_async(connection).await
}

fn projection_error(error: &ClientError) -> ProjectionError {
    match error {
        ClientError::NotConnected | ClientError::Bypassed(_) => {
            ProjectionError::Unavailable(error.to_string())
        }
        _ => ProjectionError::Failed(error.to_string()),
    }
}

#[async_trait]
impl BreakerProjection for RedisBreakerProjection {
    async fn write(
        &self,
        snapshots: Vec<BreakerSnapshot>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        for chunk in snapshots.chunks(MAX_BATCH_SIZE) {
            let services: Vec<String> = chunk.iter().map(|snapshot| snapshot.service.to_string()).collect();
            let state = self.inspect(&services, revision, deadline).await?;
            let mut args = vec![self.channel.clone()];
            for (snapshot, announced) in chunk.iter().zip(state.announced) {
                args.extend(self.script_args(snapshot, announced, revision));
            }
            self.run_script("write", revision, &args, deadline).await?;
        }
        Ok(())
    }

    async fn finish(
        &self,
        kept: Option<Vec<ServiceName>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        let mut stale = Vec::new();
        if let Some(kept) = kept {
            // This also removes a key that is not a hash.
            self.inspect(&[], revision, deadline).await?;
            let kept: HashSet<&str> = kept.iter().map(ServiceName::as_str).collect();
            stale = self.services(deadline).await?;
            stale.retain(|service| !kept.contains(service.as_str()));
        }
        let mut chunks = stale.chunks(MAX_BATCH_SIZE);
        let last = chunks.next_back().unwrap_or_default();
        for chunk in chunks {
            self.run_script("finish", revision, chunk, deadline).await?;
        }
        self.run_script("finish", revision, last, deadline).await.map(drop)
    }

    async fn is_intact(
        &self,
        count: usize,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, ProjectionError> {
        let state = self.inspect(&[], revision, deadline).await?;
        let own = (self.redis.generation(), revision);
        // If a later leader has written its entries, this node has nothing to correct.
        Ok(state
            .watermark
            .is_some_and(|watermark| watermark > own || (watermark == own && state.count == count)))
    }
}
