//! Copies of breakers in a hash, and a message for each of their transitions, for programs that query Redis. The hub itself bases
//! no decision on them.
//!
//! `circuit_breakers` holds each service's breaker as JSON. `circuit_breakers:changes` announces each transition once, even
//! if another node takes over the copying, because the copy records what was announced. A subscriber that missed something
//! can read the hash.

use std::collections::HashSet;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::id::ServiceName;
use hub_core::port::{BreakerCopies, BreakerCopy, CopyError};
use redis::aio::ConnectionManager;
use redis::{RedisResult, Script};
use serde_json::Value;

use super::fault::Fault;
use super::service::Handle;
use crate::copies::{record, transition};

/// Maximum copies in one script, because requests that need the same server must not wait for it.
const AT_ONCE: usize = 100;
/// The script that writes them.
const SCRIPT: &str = include_str!("copies.lua");

/// Copies below the key prefix of one cluster.
pub struct Copies {
    redis: Handle,
    script: Script,
    hash: String,
    mark: String,
    channel: String,
}

/// The script's answer to `look`.
struct Look {
    /// Generation and revision of the last state that was copied completely.
    mark: Option<(u64, u64)>,
    /// Number of copies.
    count: usize,
    /// For each service, the epoch up to which transitions were announced; `None` if none should be announced.
    told: Vec<Option<u64>>,
}

impl Copies {
    /// Uses the connection of the shared cache.
    #[must_use]
    pub fn new(redis: &Handle) -> Self {
        let hash = format!("{}:circuit_breakers", redis.namespace());
        Self {
            redis: redis.clone(),
            script: Script::new(SCRIPT),
            mark: format!("{hash}:mark"),
            channel: format!("{hash}:changes"),
            hash,
        }
    }

    /// The hash that holds the copies.
    #[must_use]
    pub fn hash(&self) -> &str {
        &self.hash
    }

    /// The channel that announces transitions.
    #[must_use]
    pub fn channel(&self) -> &str {
        &self.channel
    }

    async fn run(
        &self,
        what: &str,
        revision: u64,
        arguments: &[String],
        deadline: Instant,
    ) -> Result<Vec<i64>, CopyError> {
        let command = |mut connection| {
            let mut invocation = self.script.prepare_invoke();
            invocation.key(&self.hash).key(&self.mark);
            invocation.arg(what).arg(self.redis.generation()).arg(revision).arg(arguments);
            async move { invocation.invoke_async(&mut connection).await }
        };
        self.redis.ask(deadline, command).await.map_err(|fault| failed(&fault))
    }

    async fn look(&self, services: &[String], revision: u64, deadline: Instant) -> Result<Look, CopyError> {
        let numbers = self.run("look", revision, services, deadline).await?;
        let number = |number: i64| u64::try_from(number).ok();
        match &*numbers {
            [generation, marked, count, told @ ..] if told.len() == services.len() => Ok(Look {
                mark: number(*generation).zip(number(*marked)),
                count: usize::try_from(*count).unwrap_or(0),
                told: told.iter().map(|epoch| number(*epoch)).collect(),
            }),
            _ => Err(failed(&Fault::Answer("with unexpected values".to_owned()))),
        }
    }

    /// Services with a copy.
    async fn services(&self, deadline: Instant) -> Result<Vec<String>, CopyError> {
        let command = |mut connection| {
            let command = redis::cmd("HKEYS").arg(&self.hash).to_owned();
            async move { command.query_async(&mut connection).await }
        };
        self.redis.ask(deadline, command).await.map_err(|fault| failed(&fault))
    }

    /// The script's arguments for one copy: its value, and the transitions that were not announced yet.
    fn words(&self, copy: &BreakerCopy, told: Option<u64>, revision: u64) -> Vec<String> {
        let mut value = record(copy);
        value.insert("generation".to_owned(), self.redis.generation().into());
        value.insert("revision".to_owned(), revision.into());
        let mut words = vec![copy.service.to_string(), Value::Object(value).to_string()];
        let transitions = &copy.record.transitions;
        let new: Vec<_> =
            transitions.iter().filter(|moved| told.is_some_and(|told| moved.epoch > told)).collect();
        words.push(new.len().to_string());
        for moved in new {
            let message = Value::Object(transition(&copy.service, moved));
            words.extend([moved.epoch.to_string(), message.to_string()]);
        }
        words
    }
}

/// Writes a copy under a separate name, announces its transition, and removes it: everything that this user must be allowed
/// to do.
pub(super) async fn try_out(connection: &mut ConnectionManager, namespace: &str) -> RedisResult<()> {
    let hash = format!("{namespace}:circuit_breakers:trial");
    let mark = format!("{hash}:mark");
    let channel = format!("{hash}:changes");
    let script = Script::new(SCRIPT);
    // A transition is announced if it came after the last state that was copied completely.
    let write = [&channel, "trial", "{}", "1", "3", "{}"];
    for (what, revision, words) in [("finish", 1, &[][..]), ("write", 2, &write), ("finish", 2, &["trial"])] {
        let mut invocation = script.key(&hash);
        invocation.key(&mark).arg(what).arg(0).arg(revision).arg(words);
        let _: () = invocation.invoke_async(connection).await?;
    }
    let _: () = redis::cmd("HKEYS").arg(&hash).query_async(connection).await?;
    redis::cmd("DEL").arg(&mark).query_async(connection).await
}

fn failed(fault: &Fault) -> CopyError {
    match fault {
        Fault::Unasked | Fault::GivenUp(_) => CopyError::Away(fault.to_string()),
        _ => CopyError::Failed(fault.to_string()),
    }
}

#[async_trait]
impl BreakerCopies for Copies {
    async fn write(
        &self,
        copies: Vec<BreakerCopy>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), CopyError> {
        for part in copies.chunks(AT_ONCE) {
            let services: Vec<String> = part.iter().map(|copy| copy.service.to_string()).collect();
            let look = self.look(&services, revision, deadline).await?;
            let mut words = vec![self.channel.clone()];
            for (copy, told) in part.iter().zip(look.told) {
                words.extend(self.words(copy, told, revision));
            }
            self.run("write", revision, &words, deadline).await?;
        }
        Ok(())
    }

    async fn finish(
        &self,
        kept: Option<Vec<ServiceName>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), CopyError> {
        let mut gone = Vec::new();
        if let Some(kept) = kept {
            // This also removes a key that is not a hash.
            self.look(&[], revision, deadline).await?;
            let kept: HashSet<&str> = kept.iter().map(ServiceName::as_str).collect();
            gone = self.services(deadline).await?;
            gone.retain(|service| !kept.contains(service.as_str()));
        }
        let mut parts = gone.chunks(AT_ONCE);
        let last = parts.next_back().unwrap_or_default();
        for part in parts {
            self.run("finish", revision, part, deadline).await?;
        }
        self.run("finish", revision, last, deadline).await.map(drop)
    }

    async fn intact(&self, count: usize, revision: u64, deadline: Instant) -> Result<bool, CopyError> {
        let look = self.look(&[], revision, deadline).await?;
        let own = (self.redis.generation(), revision);
        // If a later leader has written its copies, this node has nothing to correct.
        Ok(look.mark.is_some_and(|mark| mark > own || (mark == own && look.count == count)))
    }
}
