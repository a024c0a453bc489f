//! Applies entries. The rows they touch are read in bulk, and the commands run in memory one after the other.
//! The changes stay in the [`WorkingSet`] until they are written in bulk.

mod ack;
mod ahead;
mod applier;
mod backfill;
mod claim;
mod erase;
mod hash;
mod held;
mod index;
mod insert;
mod key_locks;
mod load;
mod operator;
mod order;
mod overlay;
mod retention;
mod scan;
mod sweep;
mod working_set;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

pub(super) use applier::MachineState;
use hub_core::delivery::Claim;
use hub_core::fairness::{FlowCounts, FlowKey};
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::Message;
use hub_core::port::{Claimed, Entry, SweepReport};
use hub_core::replica::ReplicaHash;
use hub_core::time::Timestamp;
pub(super) use key_locks::KeyLocks;
pub(super) use overlay::{MessageLocations, initial_summary};
pub use working_set::CacheLimits;
pub(super) use working_set::WorkingSet;

use self::applier::Applier;
use self::hash::EntryHash;
use super::command::{Command, Item, Reply};
use super::error::DbError;
use super::flows::FlowEvent;
use super::idempotency::IdempotencyIndex;
use super::migrations;
use super::write_connection::WriteConnection;

/// The effects of applied entries on the delivery queue of this node.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// Messages inserted with a claim of this node.
    pub(super) claimed: Vec<Claimed>,
    /// Messages that had a claim of this node but were not inserted, with its term.
    pub(super) rejected: Vec<(MessageId, u64)>,
    /// Claims of this node.
    pub(super) granted: Vec<Grant>,
    /// Targets with a message that became due.
    pub(super) due: BTreeSet<ServiceName>,
    /// The earliest time at which a written message becomes due.
    pub(super) next_due: Option<Timestamp>,
    /// Messages that have ended, or became dead letters.
    pub(super) ended: Vec<MessageId>,
    /// The size of those that were open. Their rows are written again.
    pub(super) ended_bytes: u64,
    /// What has happened to the flows of each target, in order.
    pub(super) flows: Vec<(ServiceName, FlowEvent)>,
    /// All claims of the targets that have gained or lost one, or had a plan.
    pub(super) claim_counts: Vec<(ServiceName, FlowCounts)>,
    /// The highest term applied.
    pub(super) term: u64,
    /// The rolling hash after each entry.
    pub(super) hashes: Vec<ReplicaHash>,
}

/// The claims that one request got.
#[derive(Debug)]
pub(super) struct Grant {
    pub(super) request: RequestId,
    pub(super) claims: Vec<Claim>,
    /// Their messages, as far as they are intact.
    pub(super) messages: HashMap<MessageId, Message>,
    /// What their delivery rows add to them.
    pub(super) details: HashMap<MessageId, GrantDetails>,
}

/// The fields of a [`Claimed`] that the reply to a claim lacks.
#[derive(Debug, Default)]
pub(super) struct GrantDetails {
    pub(super) last_error: Option<Arc<str>>,
    pub(super) flow: FlowKey,
}

impl Effects {
    fn record_waiting(&mut self, target: &ServiceName, due: Timestamp, clock: Timestamp) {
        if due > clock {
            self.record_later(due);
        } else if !self.due.contains(target) {
            self.due.insert(target.clone());
        }
    }

    fn record_later(&mut self, due: Timestamp) {
        self.next_due = Some(self.next_due.map_or(due, |other| other.min(due)));
    }

    fn record_inserted(&mut self, node: NodeId, item: &Item) {
        if let Some(claim) = item.claim.as_ref().filter(|claim| claim.owner == node) {
            let message = item.message.to_message();
            let (claim, flow) = (claim.clone(), item.flow);
            self.claimed.push(Claimed { claim, message, retry_count: 0, snoozes: 0, last_error: None, flow });
        }
    }

    fn record_rejected(&mut self, node: NodeId, item: &Item) {
        let own = item.claim.as_ref().filter(|claim| claim.owner == node);
        self.rejected.extend(own.map(|claim| (claim.message, claim.term)));
    }
}

/// Applies entries. The caller must commit them with all changes of the working set, and with the counters
/// that have changed.
pub(super) async fn entries(
    connection: &WriteConnection,
    machine: &mut MachineState,
    set: &mut WorkingSet,
    idempotency: &mut IdempotencyIndex,
    node: NodeId,
    entries: Vec<Entry<Command>>,
) -> Result<(Vec<Vec<Reply>>, Effects), DbError> {
    let mut applier = Applier {
        connection,
        machine,
        set,
        idempotency,
        node,
        effects: Effects::default(),
        touched_keys: BTreeSet::new(),
        changed_locks: BTreeSet::new(),
        recorded_copies: Vec::new(),
        changed_claim_counts: BTreeSet::new(),
        entry_hash: EntryHash::default(),
    };
    applier.load(&entries).await?;

    let mut replies = Vec::with_capacity(entries.len());
    for entry in entries {
        applier.machine.clock = applier.machine.clock.max(entry.now);
        applier.effects.term = applier.effects.term.max(entry.term);

        let mut entry_replies = Vec::with_capacity(entry.commands.len());
        for submitted in entry.commands {
            if submitted.command.stores_v0_3_data() {
                applier.migrate(&migrations::ORDERING_MARK).await?;
            }

            entry_replies.push(match submitted.command {
                Command::Insert(insert) => Reply::Inserted(applier.insert(insert).await?),
                Command::CancelUntried(id) => {
                    Reply::Cancelled(applier.cancel_untried(id, submitted.request).await?)
                }
                Command::Cancel(id) => Reply::Cancelled(applier.cancel(id, submitted.request).await?),
                Command::Replay(id) => Reply::DeadLetter(applier.replay(id, submitted.request)),
                Command::Discard(id) => Reply::DeadLetter(applier.discard(id, submitted.request)),
                Command::Settle(all) => Reply::Settled(applier.settle(all).await?),
                Command::Claim(claim) => Reply::Claimed(applier.claim(claim, submitted.request).await?),
                Command::ClaimNext(claim) => {
                    Reply::Claimed(applier.claim_next(claim, submitted.request).await?)
                }
                Command::ClaimOne(claim) => Reply::Claimed(applier.claim_by_id(claim, submitted.request)),
                Command::Take { take, aging_interval, plan, tag } => Reply::Claimed(
                    applier.take(take, aging_interval, plan.as_ref(), tag, submitted.request).await?,
                ),
                Command::Ack(acks) => Reply::Acked(applier.ack_all(acks).await?),
                Command::ExtendLeases(by) => {
                    applier.upgrade_to_v0_4().await?;
                    applier.extend_leases(by).await?;
                    Reply::Settled(Vec::new())
                }
                Command::Sweep(sweep) => Reply::Swept(applier.sweep(sweep).await?),
                Command::Audit(records) => {
                    applier.set.audits.extend(records);
                    Reply::Audited
                }
                Command::PruneAudit(old) => {
                    applier.prune_audit(old).await?;
                    Reply::Audited
                }
                Command::EndHold(hold_ends) => Reply::Statuses(applier.end_holds(hold_ends).await?),
                Command::Archive(ended) => {
                    applier.set.archived.extend(ended);
                    Reply::Archived
                }
                Command::PruneArchive(old) => {
                    applier.prune_archive(old).await?;
                    Reply::Archived
                }
                Command::MakeDue(ids) => {
                    Reply::Settled(ids.into_iter().map(|id| applier.make_due(id)).collect())
                }
                Command::Expedite(ids) => {
                    Reply::Settled(ids.into_iter().map(|id| applier.expedite(id)).collect())
                }
                Command::TrimHistory(trim) => Reply::Swept(applier.trim_history(trim).await?),
                Command::SetKeyRetention(keys) => {
                    applier.set_key_retention(keys).await?;
                    Reply::Swept(SweepReport::default())
                }
                Command::Erase(erasure) => Reply::Statuses(applier.erase(erasure).await?),
                Command::RecordCopy { publication, subscriber } => {
                    applier.recorded_copies.push((publication, subscriber));
                    Reply::Settled(Vec::new())
                }
                Command::DropDeadLetters(ids) => Reply::Settled(applier.drop_dead_letters(ids).await?),
            });
        }

        applier.write_recorded_copies().await?;
        applier.write_key_locks().await?;
        applier.promote_heads().await?;
        applier.roll_hash(entry.index);
        replies.push(entry_replies);
    }

    if applier.idempotency.unsealed_keys() >= applier.set.limits.unsealed_keys {
        applier.idempotency.seal(connection.transaction().await?.sql()).await?;
    }

    for target in applier.changed_claim_counts {
        let claim_counts = applier.machine.claim_counts.get(&target).cloned().unwrap_or_default();
        applier.effects.claim_counts.push((target, claim_counts));
    }
    Ok((replies, applier.effects))
}
