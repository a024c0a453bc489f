//! Applies entries. The rows they touch are read in bulk, and the commands run in memory one after the other. The changes stay in
//! the [`WorkingSet`] until they are written in bulk.

mod claim;
mod hasten;
mod holding;
mod insert;
mod operator;
mod overlay;
mod rows;
mod set;
mod sweep;
mod work;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use hub_core::delivery::Claim;
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::Message;
use hub_core::port::{Claimed, Entry};
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;

use self::work::Work;
use super::command::{Command, Item, Reply};
use super::fault::Fault;

pub(super) use rows::{find_keys, key_name, write_counters, write_open};
pub(super) use set::WorkingSet;
pub(super) use work::{Counters, KeyName, Ledger};

/// The effects of applied entries on the delivery queue of this node.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// Messages inserted with a claim of this node.
    pub(super) claimed: Vec<Claimed>,
    /// Messages that had a claim of this node but were not inserted, with its term.
    pub(super) refused: Vec<(MessageId, u64)>,
    /// Claims of this node.
    pub(super) granted: Vec<Grant>,
    /// Targets with a message that became due.
    pub(super) due: BTreeSet<ServiceName>,
    /// The earliest time at which a written message becomes due.
    pub(super) later: Option<Timestamp>,
    /// The highest term applied.
    pub(super) term: u64,
}

/// The claims that one request got.
#[derive(Debug)]
pub(super) struct Grant {
    pub(super) request: RequestId,
    pub(super) claims: Vec<Claim>,
    /// Their messages, as far as they are intact.
    pub(super) messages: HashMap<MessageId, Message>,
    /// The errors of the previous attempts, for messages that have one.
    pub(super) last_errors: HashMap<MessageId, Arc<str>>,
}

impl Effects {
    fn waits(&mut self, target: &ServiceName, due: Timestamp, clock: Timestamp) {
        if due > clock {
            self.later = Some(self.later.map_or(due, |other| other.min(due)));
        } else if !self.due.contains(target) {
            self.due.insert(target.clone());
        }
    }

    fn inserted(&mut self, node: NodeId, item: &Item) {
        if let Some(claim) = item.claim.as_ref().filter(|claim| claim.owner == node) {
            let message = item.message.to_message();
            self.claimed.push(Claimed { claim: claim.clone(), message, retry_count: 0, last_error: None });
        }
    }

    fn not_inserted(&mut self, node: NodeId, item: &Item) {
        let own = item.claim.as_ref().filter(|claim| claim.owner == node);
        self.refused.extend(own.map(|claim| (claim.message, claim.term)));
    }
}

/// Applies entries inside the caller's transaction. Before it ends, [`WorkingSet::flush`] and [`write_counters`] must write the
/// changes.
pub(super) async fn entries(
    connection: &mut SqliteConnection,
    ledger: &mut Ledger,
    set: &mut WorkingSet,
    node: NodeId,
    entries: Vec<Entry<Command>>,
) -> Result<(Vec<Vec<Reply>>, Effects), Fault> {
    let mut work = Work { connection, ledger, set, node, effects: Effects::default() };
    work.load(&entries).await?;
    let mut replies = Vec::with_capacity(entries.len());
    for entry in entries {
        work.ledger.clock = work.ledger.clock.max(entry.now);
        work.effects.term = work.effects.term.max(entry.term);
        let mut of_entry = Vec::with_capacity(entry.commands.len());
        for submitted in entry.commands {
            of_entry.push(match submitted.command {
                Command::Insert(insert) => Reply::Inserted(work.insert(insert).await?),
                Command::Cancel(id) => Reply::Cancelled(work.cancel(id, submitted.request).await?),
                Command::Replay(id) => Reply::DeadLetter(work.replay(id, submitted.request)),
                Command::Discard(id) => Reply::DeadLetter(work.discard(id, submitted.request)),
                Command::Settle(all) => Reply::Settled(work.settle(all).await?),
                Command::Claim(claim) => Reply::Claimed(work.claim(claim, submitted.request).await?),
                Command::ClaimOne(claim) => Reply::Claimed(work.claim_named(claim, submitted.request)),
                Command::Sweep(sweep) => Reply::Swept(work.sweep(sweep).await?),
                Command::Audit(records) => {
                    work.set.audits.extend(records);
                    Reply::Audited
                }
                Command::ForgetAudits(old) => {
                    work.forget_audits(old).await?;
                    Reply::Audited
                }
                Command::EndHold(hold_ends) => {
                    Reply::Given(hold_ends.into_iter().map(|given| work.end_hold(given)).collect())
                }
                Command::Archive(ended) => {
                    work.set.ended.extend(ended);
                    Reply::Archived
                }
                Command::ForgetArchived(old) => {
                    work.forget_archived(old).await?;
                    Reply::Archived
                }
                Command::Hasten(ids) => Reply::Settled(ids.into_iter().map(|id| work.hasten(id)).collect()),
                Command::Expedite(ids) => {
                    Reply::Settled(ids.into_iter().map(|id| work.expedite(id)).collect())
                }
                Command::DropDeadLetters(ids) => Reply::Settled(work.drop_dead_letters(ids).await?),
            });
        }
        replies.push(of_entry);
    }
    Ok((replies, work.effects))
}
