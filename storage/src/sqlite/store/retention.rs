//! Deletes dead letters that are no longer kept: finds them here, and proposes their ids, so that every node deletes the same
//! ones.

use std::collections::BTreeMap;
use std::time::Instant;

use hub_core::id::ServiceName;
use hub_core::port::{RetentionCutoff, StoreError, Submitted};

use super::Inner;
use super::unexpected_reply;
use crate::sqlite::command::{Command, Reply};

impl Inner {
    pub(super) async fn drop_dead_letters(
        &self,
        cutoff: RetentionCutoff,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError> {
        let Some(term) = self.leader_term() else { return Ok(Vec::new()) };
        let found = self.ports.reader.dead_letters_past(cutoff, self.ports.clock.now(), limit).await?;
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let command = Command::DropDeadLetters(found.iter().map(|(id, _)| *id).collect());
        let proposal = Submitted { request: self.ports.ids.request_id(), command };
        let dropped = match self.propose_in_term(term, proposal, deadline).await? {
            Reply::Settled(dropped) => dropped,
            other => return Err(unexpected_reply(&other)),
        };
        let mut counts = BTreeMap::new();
        for ((_, target), _) in found.into_iter().zip(dropped).filter(|(_, dropped)| *dropped) {
            *counts.entry(target).or_insert(0) += 1;
        }
        Ok(counts.into_iter().collect())
    }
}
