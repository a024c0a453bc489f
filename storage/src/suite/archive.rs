//! Transactions that have ended are kept for a while.

use std::sync::Arc;
use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::time::Timestamp;
use hub_core::transaction::{
    Branch, BranchEnd, Decision, Outcome, Participant, Phase, Reason, Transaction, TransactionId, Vote,
};
use uuid::Uuid;

use super::{CaseResult, Failure, Harness, ensure_eq};

/// Transaction `number` with a branch and `messages` messages, which ended then.
///
/// # Errors
/// A name in it is none any more.
pub fn ended_transaction(number: u64, at: Timestamp, messages: u128) -> Result<Arc<Transaction>, Failure> {
    let name = |text: &str| text.parse().map_err(|_| Failure::new(format!("{text} is no name")));
    let participant = Participant {
        id: "b-1".parse().map_err(|_| Failure::new("no branch id".to_owned()))?,
        service: name("bank")?,
        path: Some("/tx\u{e4}".into()),
        timeout_ms: None,
        read_only: false,
        metadata: None,
    };
    let reason = Reason::RolledBack { by: "ops".into() };
    let decision = Decision { outcome: Outcome::Aborted, reason, at, index: number };
    let transaction = Transaction {
        id: TransactionId(Uuid::from_u128(u128::from(number) << 80 | 0x8000 << 64 | 0b10 << 62)),
        owner: "sender".into(),
        key: Some(("k".into(), 9)),
        metadata: Some("{\"why\":\"it's \\u0000\"}".into()),
        version: 3,
        epoch: 2,
        timeout_s: 60,
        created_at: at,
        frozen_at: Some(at),
        prepared_at: None,
        phase: Phase::Decided { decision, settled: true, ended_at: Some(at) },
        branches: vec![Branch { participant, vote: Some(Vote::Prepared), end: BranchEnd::Done }],
        messages: (0..messages).map(|number| MessageId(Uuid::from_u128(number))).collect(),
    };
    Ok(Arc::new(transaction))
}

/// The same, begun with this key.
fn ended_with_key(key: &str, number: u64, at: Timestamp) -> Result<Arc<Transaction>, Failure> {
    let whole = (*ended_transaction(number, at, 2)?).clone();
    Ok(Arc::new(Transaction { key: Some((key.into(), 9)), ..whole }))
}

impl Harness {
    async fn archived(&self, of: &Transaction) -> Result<Option<Transaction>, Failure> {
        Ok(self.transactions.archived(of.id, self.deadline()).await?)
    }

    async fn archived_by_key(&self, owner: &str, key: &str) -> Result<Option<Transaction>, Failure> {
        Ok(self.transactions.archived_by_key(owner, key, self.deadline()).await?)
    }
}

pub(super) async fn keeps_what_has_ended(harness: &Harness) -> CaseResult {
    let mut all = Vec::new();
    // More than one entry of a log takes.
    for number in 1..401 {
        all.push(ended_transaction(number, harness.now(), 1_000)?);
    }
    let kept = all[0].clone();
    let rest = all[399].clone();
    ensure_eq!(harness.archived(&kept).await?, None, "before it was archived");
    harness.transactions.archive(Vec::new(), harness.deadline()).await?;
    harness.transactions.archive(all.clone(), harness.deadline()).await?;
    ensure_eq!(harness.archived(&kept).await?, Some((*kept).clone()), "as it ended");
    ensure_eq!(harness.archived(&rest).await?, Some((*rest).clone()), "the last one");
    let changed = Transaction { version: 99, ..(*kept).clone() };
    let open = Transaction {
        phase: Phase::Active { until: harness.now() },
        ..(*ended_transaction(500, harness.now(), 0)?).clone()
    };
    let again = vec![Arc::new(changed), Arc::new(open.clone())];
    harness.transactions.archive(again, harness.deadline()).await?;
    ensure_eq!(harness.archived(&kept).await?, Some((*kept).clone()), "what is there stays");
    ensure_eq!(harness.archived(&open).await?, None, "one that has not ended");
    finds_them_by_their_keys(harness).await
}

async fn finds_them_by_their_keys(harness: &Harness) -> CaseResult {
    let one = ended_with_key("one", 601, harness.now())?;
    let two = ended_with_key("two", 602, harness.now())?;
    let without = Transaction { key: None, ..(*ended_transaction(603, harness.now(), 0)?).clone() };
    ensure_eq!(harness.archived_by_key("sender", "one").await?, None, "by its key, before it was archived");
    let all = vec![one.clone(), two.clone(), Arc::new(without.clone())];
    harness.transactions.archive(all, harness.deadline()).await?;
    ensure_eq!(harness.archived_by_key("sender", "one").await?, Some((*one).clone()), "by its key");
    ensure_eq!(harness.archived_by_key("sender", "two").await?, Some((*two).clone()), "by another key");
    ensure_eq!(harness.archived_by_key("other", "one").await?, None, "by the same key of another owner");
    ensure_eq!(harness.archived_by_key("sender", "three").await?, None, "by a key that was never used");
    ensure_eq!(harness.archived(&without).await?, Some(without.clone()), "one that was begun without a key");
    Ok(())
}

pub(super) async fn forgets_what_ended_long_ago(harness: &Harness) -> CaseResult {
    const RETENTION: Duration = Duration::from_secs(3_600);
    let forget = async |limit| {
        Ok::<_, Failure>(harness.transactions.prune_archive(RETENTION, limit, harness.deadline()).await?)
    };
    ensure_eq!(forget(10).await?, false, "nothing to forget");
    let mut old = Vec::new();
    for number in 1..4 {
        old.push(ended_transaction(10 - number, harness.now(), 1)?);
        harness.advance(Duration::from_secs(1)).await?;
    }
    harness.transactions.archive(old.clone(), harness.deadline()).await?;
    ensure_eq!(forget(10).await?, false, "nothing is old");
    harness.advance(RETENTION).await?;
    let new = ended_transaction(20, harness.now(), 1)?;
    harness.transactions.archive(vec![new.clone()], harness.deadline()).await?;
    ensure_eq!(forget(2).await?, true, "there may be more");
    let found = async |one: &Transaction| Ok::<_, Failure>(harness.archived(one).await?.is_some());
    let left = [found(&old[0]).await?, found(&old[1]).await?, found(&old[2]).await?, found(&new).await?];
    ensure_eq!(left, [false, false, true, true], "those that ended first go first");
    ensure_eq!(forget(2).await?, false, "the rest");
    ensure_eq!((found(&old[2]).await?, found(&new).await?), (false, true), "what is not old stays");

    // With a row for the key of each, too.
    let one = ended_with_key("one", 21, harness.now())?;
    let two = ended_with_key("two", 22, harness.now())?;
    harness.transactions.archive(vec![one.clone(), two.clone()], harness.deadline()).await?;
    harness.advance(RETENTION + Duration::from_secs(1)).await?;
    ensure_eq!(forget(3).await?, true, "as many as there are");
    let left = [found(&new).await?, found(&one).await?, found(&two).await?];
    ensure_eq!(left, [false; 3], "a transaction counts once, however many rows it has");
    for key in ["one", "two"] {
        ensure_eq!(harness.archived_by_key("sender", key).await?, None, "a key goes with its transaction");
    }
    ensure_eq!(forget(3).await?, false, "nothing is left");
    Ok(())
}
