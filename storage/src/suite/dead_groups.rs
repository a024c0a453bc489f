//! Cases for dead letters grouped by cause.

use std::sync::Arc;
use std::time::Duration;

use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{
    Attempt, AttemptOutcome, DeadGroup, DeadGroups, DeadReason, Filter, NewMessage, Status,
};

use super::fixtures::service;
use super::{CaseResult, Failure, Harness, ensure, ensure_eq};

const LIMIT: u32 = 100;

impl Harness {
    /// Sends a message that is given up at once.
    pub(super) async fn send_dead_letter(
        &self,
        number: u64,
        sender: &str,
        target: &str,
        reason: DeadReason,
        error: Option<&str>,
    ) -> Result<MessageId, Failure> {
        let id = self.accept(self.message(number, sender, target)?).await?.id;
        let claim = self.claim_one(target).await?.claim;
        let outcome = SettleOutcome::Dead(reason);
        let error = error.map(Arc::from);
        ensure!(
            self.settle_raw(Settlement { claim, outcome, attempt: None, error, urgent: false }).await?,
            "a burial"
        );
        Ok(id)
    }

    /// Ends the next attempt at this target with a rejection.
    async fn reject(&self, target: &str, response: &str) -> CaseResult {
        let claim = self.claim_one(target).await?.claim;
        let attempt = Attempt {
            number: claim.attempt,
            node: claim.owner,
            instance: None,
            started_at: self.now(),
            duration_ms: 1,
            outcome: AttemptOutcome::Rejected,
            http_status: Some(422),
            error_class: None,
            response: Some(response.into()),
        };

        let dead = Settlement::without_attempt(claim, SettleOutcome::Dead(DeadReason::Rejected));
        ensure!(self.settle_raw(Settlement { attempt: Some(attempt), ..dead }).await?, "the rejection");
        Ok(())
    }

    async fn groups(&self, target: Option<&str>, visible_to: Option<&str>) -> Result<DeadGroups, Failure> {
        let target = target.map(service).transpose()?;
        let visible_to = visible_to.map(service).transpose()?;
        Ok(self.store.dead_groups(target.as_ref(), visible_to.as_ref(), LIMIT).await?)
    }

    /// The ids that the list shows for a group.
    async fn listed(&self, group: &DeadGroup) -> Result<Vec<MessageId>, Failure> {
        let reason = group.reason.parse();
        let filter = Filter {
            status: Some(Status::DeadLetter),
            target: Some(group.target.clone()),
            dead_reason: Some(reason.map_err(|error| Failure::new(format!("{}: {error}", group.reason)))?),
            error: Some(group.error.clone().unwrap_or_default()),
            ..Filter::default()
        };
        let page = self.store.list(&filter, None, 500).await?;
        Ok(page.items.iter().map(|record| record.message.id).collect())
    }
}

pub(super) async fn groups_by_cause(harness: &Harness) -> CaseResult {
    use DeadReason::{Exhausted, TooOld};
    let start = harness.now();
    let at = |minutes: u64| start.plus(Duration::from_secs(60 * minutes));
    let mut ids = Vec::new();
    for (number, (sender, target, reason, error)) in (0_u64..).zip([
        ("a", "x", Exhausted, Some("refused")),
        ("b", "x", Exhausted, Some("refused")),
        ("a", "x", Exhausted, Some("late")),
        ("a", "x", TooOld, None),
        ("a", "y", Exhausted, Some("refused")),
        ("b", "x", Exhausted, Some("refused")),
    ]) {
        ids.push(harness.send_dead_letter(number, sender, target, reason, error).await?);
        harness.advance(Duration::from_secs(60)).await?;
    }
    // Neither is a dead letter.
    harness.send_one("x").await?;
    let discarded = harness.send_dead_letter(9, "a", "y", Exhausted, Some("refused")).await?;
    harness.store.discard(discarded, harness.deadline()).await?;

    let message_type = harness.get(discarded).await?.message.message_type;
    let group = |target: &ServiceName, reason: DeadReason, error: Option<&str>, of: &[usize]| DeadGroup {
        target: target.clone(),
        reason: reason.into_str().into(),
        error: error.map(Arc::from),
        message_type: message_type.clone(),
        target_reason: None,
        count: of.len() as u64,
        oldest: at(of.first().map_or(0, |number| *number as u64)),
        newest: at(of.last().map_or(0, |number| *number as u64)),
        example: of.last().and_then(|number| ids.get(*number)).copied().unwrap_or(discarded),
    };
    let x = service("x")?;
    let y = service("y")?;
    let late = group(&x, Exhausted, Some("late"), &[2]);
    let old = group(&x, TooOld, None, &[3]);
    let other = group(&y, Exhausted, Some("refused"), &[4]);
    let all =
        vec![group(&x, Exhausted, Some("refused"), &[0, 1, 5]), late.clone(), old.clone(), other.clone()];
    let found = harness.groups(None, None).await?;
    ensure_eq!(found, DeadGroups { groups: all.clone(), complete: true }, "all");
    for group in &all {
        let listed = harness.listed(group).await?;
        ensure_eq!((listed.len() as u64, listed.first()), (group.count, Some(&group.example)), "its list");
    }
    ensure_eq!(harness.groups(Some("y"), None).await?.groups, std::slice::from_ref(&other), "of one target");
    let of_a = [late, group(&x, Exhausted, Some("refused"), &[0]), old, other.clone()];
    ensure_eq!(harness.groups(None, Some("a")).await?.groups, of_a, "from one sender");
    ensure_eq!(harness.groups(None, Some("y")).await?.groups, [other], "to oneself");
    ensure!(harness.groups(Some("y"), Some("b")).await?.groups.is_empty(), "those of others are shown");
    Ok(())
}

pub(super) async fn groups_by_type_and_by_the_reason_in_the_last_response(harness: &Harness) -> CaseResult {
    let letters = [
        ("created", r#"{"error": "validation failed", "request": 1}"#),
        ("created", r#"{"error": "validation failed", "request": 2}"#),
        ("created", "no such guild"),
        ("levelled", "no such guild"),
    ];
    for (number, (message_type, last_response)) in (0..).zip(letters) {
        let message = NewMessage { message_type: message_type.into(), ..harness.message(number, "a", "x")? };
        let id = harness.accept(message).await?.id;

        harness.reject("x", "an earlier response").await?;
        harness.store.replay(id, harness.deadline()).await?;
        harness.reject("x", last_response).await?;
    }

    let groups = harness.groups(None, None).await?.groups;
    let found: Vec<_> = groups
        .iter()
        .map(|group| (group.count, &*group.message_type, group.target_reason.as_deref()))
        .collect();
    let expected = [
        (2, "created", Some("validation failed")),
        (1, "created", Some("no such guild")),
        (1, "levelled", Some("no such guild")),
    ];
    ensure_eq!(found, expected, "the groups");

    let mut listed = harness.store.list(&Filter::default(), None, 10).await?.items;
    harness.store.load_last_attempts(&mut listed, harness.deadline()).await?;
    let count =
        listed.iter().filter(|record| record.target_reason().as_deref() == Some("no such guild")).count();
    ensure_eq!(count, 2, "listed with a reason");
    Ok(())
}

pub(super) async fn groups_only_the_newest(harness: &Harness) -> CaseResult {
    for number in 0..5 {
        let target = if number == 0 { "old" } else { "new" };
        harness.send_dead_letter(number, "a", target, DeadReason::Gone, Some("gone")).await?;
        harness.advance(Duration::from_secs(1)).await?;
    }
    let target = service("new")?;
    for (of, most, counts, complete) in [
        (None, 5, vec![4, 1], true),
        (None, 4, vec![4], false),
        (None, 2, vec![2], false),
        (Some(&target), 4, vec![4], true),
        (Some(&target), 3, vec![3], false),
    ] {
        let found = harness.store.dead_groups(of, None, most).await?;
        let found = (found.groups.iter().map(|group| group.count).collect::<Vec<_>>(), found.complete);
        ensure_eq!(found, (counts, complete), &format!("{most} of {of:?}"));
    }
    Ok(())
}
