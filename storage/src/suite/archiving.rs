//! Transactions that have ended are kept for a while.

use std::sync::Arc;
use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::time::Timestamp;
use hub_core::transaction::{
    Branch, Decision, End, Outcome, Participant, Phase, Reason, Transaction, TransactionId, Vote,
};
use uuid::Uuid;

use super::{Failure, Stage, Verdict, ensure_eq};

/// Transaction `number` with a branch and `messages` messages, which ended then.
///
/// # Errors
/// A name in it is none any more.
pub fn ended(number: u64, at: Timestamp, messages: u128) -> Result<Arc<Transaction>, Failure> {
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
        branches: vec![Branch { participant, vote: Some(Vote::Prepared), end: End::Done }],
        messages: (0..messages).map(|number| MessageId(Uuid::from_u128(number))).collect(),
    };
    Ok(Arc::new(transaction))
}

/// The same, begun with this key.
fn begun_under(key: &str, number: u64, at: Timestamp) -> Result<Arc<Transaction>, Failure> {
    let whole = (*ended(number, at, 2)?).clone();
    Ok(Arc::new(Transaction { key: Some((key.into(), 9)), ..whole }))
}

impl Stage {
    async fn archived(&self, of: &Transaction) -> Result<Option<Transaction>, Failure> {
        Ok(self.transactions.archived(of.id, self.deadline()).await?)
    }

    async fn archived_under(&self, owner: &str, key: &str) -> Result<Option<Transaction>, Failure> {
        Ok(self.transactions.archived_under(owner, key, self.deadline()).await?)
    }
}

pub(super) async fn keeps_what_has_ended(stage: &Stage) -> Verdict {
    let mut all = Vec::new();
    // More than one entry of a log takes.
    for number in 1..401 {
        all.push(ended(number, stage.now(), 1_000)?);
    }
    let kept = all[0].clone();
    let rest = all[399].clone();
    ensure_eq!(stage.archived(&kept).await?, None, "before it was archived");
    stage.transactions.archive(Vec::new(), stage.deadline()).await?;
    stage.transactions.archive(all.clone(), stage.deadline()).await?;
    ensure_eq!(stage.archived(&kept).await?, Some((*kept).clone()), "as it ended");
    ensure_eq!(stage.archived(&rest).await?, Some((*rest).clone()), "the last one");
    let changed = Transaction { version: 99, ..(*kept).clone() };
    let open =
        Transaction { phase: Phase::Active { until: stage.now() }, ..(*ended(500, stage.now(), 0)?).clone() };
    let again = vec![Arc::new(changed), Arc::new(open.clone())];
    stage.transactions.archive(again, stage.deadline()).await?;
    ensure_eq!(stage.archived(&kept).await?, Some((*kept).clone()), "what is there stays");
    ensure_eq!(stage.archived(&open).await?, None, "one that has not ended");
    finds_them_by_their_keys(stage).await
}

async fn finds_them_by_their_keys(stage: &Stage) -> Verdict {
    let one = begun_under("one", 601, stage.now())?;
    let two = begun_under("two", 602, stage.now())?;
    let without = Transaction { key: None, ..(*ended(603, stage.now(), 0)?).clone() };
    ensure_eq!(stage.archived_under("sender", "one").await?, None, "by its key, before it was archived");
    let all = vec![one.clone(), two.clone(), Arc::new(without.clone())];
    stage.transactions.archive(all, stage.deadline()).await?;
    ensure_eq!(stage.archived_under("sender", "one").await?, Some((*one).clone()), "by its key");
    ensure_eq!(stage.archived_under("sender", "two").await?, Some((*two).clone()), "by another key");
    ensure_eq!(stage.archived_under("other", "one").await?, None, "by the same key of another owner");
    ensure_eq!(stage.archived_under("sender", "three").await?, None, "by a key that was never used");
    ensure_eq!(stage.archived(&without).await?, Some(without.clone()), "one that was begun without a key");
    Ok(())
}

pub(super) async fn forgets_what_ended_long_ago(stage: &Stage) -> Verdict {
    const KEPT: Duration = Duration::from_secs(3_600);
    let forget = async |limit| {
        Ok::<_, Failure>(stage.transactions.forget_archived(KEPT, limit, stage.deadline()).await?)
    };
    ensure_eq!(forget(10).await?, false, "nothing to forget");
    let mut old = Vec::new();
    for number in 1..4 {
        old.push(ended(10 - number, stage.now(), 1)?);
        stage.advance(Duration::from_secs(1)).await?;
    }
    stage.transactions.archive(old.clone(), stage.deadline()).await?;
    ensure_eq!(forget(10).await?, false, "nothing is old");
    stage.advance(KEPT).await?;
    let new = ended(20, stage.now(), 1)?;
    stage.transactions.archive(vec![new.clone()], stage.deadline()).await?;
    ensure_eq!(forget(2).await?, true, "there may be more");
    let found = async |one: &Transaction| Ok::<_, Failure>(stage.archived(one).await?.is_some());
    let left = [found(&old[0]).await?, found(&old[1]).await?, found(&old[2]).await?, found(&new).await?];
    ensure_eq!(left, [false, false, true, true], "those that ended first go first");
    ensure_eq!(forget(2).await?, false, "the rest");
    ensure_eq!((found(&old[2]).await?, found(&new).await?), (false, true), "what is not old stays");

    // With a row for the key of each, too.
    let one = begun_under("one", 21, stage.now())?;
    let two = begun_under("two", 22, stage.now())?;
    stage.transactions.archive(vec![one.clone(), two.clone()], stage.deadline()).await?;
    stage.advance(KEPT + Duration::from_secs(1)).await?;
    ensure_eq!(forget(3).await?, true, "as many as there are");
    let left = [found(&new).await?, found(&one).await?, found(&two).await?];
    ensure_eq!(left, [false; 3], "a transaction counts once, however many rows it has");
    for key in ["one", "two"] {
        ensure_eq!(stage.archived_under("sender", key).await?, None, "a key goes with its transaction");
    }
    ensure_eq!(forget(3).await?, false, "nothing is left");
    Ok(())
}
