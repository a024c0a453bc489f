//! Cases for the audit log.

use std::time::Duration;

use hub_core::audit::{Filter, Page, Record};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::fixtures::message_id;
use super::{CaseResult, Failure, Harness, ensure_eq};

/// Record `number`, created that many milliseconds after the start.
fn record(harness: &Harness, number: u64, actor: &str, action: &str, target: &str) -> Record {
    let at = Timestamp::from_millis(harness.now().as_millis() + i64::try_from(number).unwrap_or(0));
    let reason = number.is_multiple_of(2).then(|| format!("reason \u{e4} {number}").into());
    let id = message_id(at, number).0;
    Record { id, at, actor: actor.into(), action: action.into(), target: target.into(), reason }
}

/// Whether the record with this number matches.
type Matcher = fn(usize) -> bool;

impl Harness {
    async fn write_audit(&self, records: &[Record]) -> CaseResult {
        Ok(self.audit.write(records.to_vec(), self.deadline()).await?)
    }

    async fn audit_page(&self, filter: &Filter, after: Option<Uuid>, limit: u32) -> Result<Page, Failure> {
        Ok(self.audit.page(filter, after, limit).await?)
    }
}

pub(super) async fn writes_each_record_once(harness: &Harness) -> CaseResult {
    harness.write_audit(&[]).await?;
    ensure_eq!(harness.audit_page(&Filter::default(), None, 10).await?, Page::default(), "nothing");
    let one = record(harness, 1, "a", "x.y", "s");
    let two = record(harness, 2, "b", "x.y", "t");
    harness.write_audit(&[one.clone(), two.clone()]).await?;
    // The same records again, with others, and with a different text under the same id: the first version
    // stays.
    let changed = Record { reason: Some("another".into()), ..one.clone() };
    let three = record(harness, 3, "c", "z", "s");
    harness.write_audit(&[changed, three.clone(), three.clone(), two.clone()]).await?;
    let all = harness.audit_page(&Filter::default(), None, 10).await?;
    ensure_eq!(all, Page { items: vec![three, two, one], next: None }, "newest first, each once");
    Ok(())
}

pub(super) async fn finds_a_person_by_id_by_name_and_by_the_whole_text(harness: &Harness) -> CaseResult {
    let ada = "company#00u1 (Ada@example.com)";
    let actors = [ada, "company#00u1", "company#00u12 (nada@example.com)"];
    let records: Vec<Record> = (0..)
        .zip(actors)
        .map(|(number, actor)| record(harness, number, actor, "service.pause", "s"))
        .collect();
    harness.write_audit(&records).await?;

    for (wanted, expected) in [
        ("company#00u1", &["company#00u1", ada][..]),
        ("ada@example.com", &[ada]),
        (ada, &[ada]),
        ("example.com", &[]),
        ("%", &[]),
    ] {
        let filter = Filter { actor: Some(wanted.into()), ..Filter::default() };
        let page = harness.audit_page(&filter, None, 10).await?;
        ensure_eq!(page.items.iter().map(|record| &*record.actor).collect::<Vec<_>>(), expected, wanted);
    }
    Ok(())
}

pub(super) async fn pages_and_filters(harness: &Harness) -> CaseResult {
    let all: Vec<Record> = (0..7)
        .map(|number| {
            let actor = if number < 4 { "ops" } else { "admin" };
            let action = if u64::is_multiple_of(number, 3) { "breaker.reset" } else { "service.pause" };
            record(harness, number, actor, action, &format!("s{}", number % 2))
        })
        .collect();
    harness.write_audit(&all).await?;
    let newest: Vec<Record> = all.iter().rev().cloned().collect();
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = harness.audit_page(&Filter::default(), after, 3).await?;
        found.extend(page.items);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    ensure_eq!(found, newest, "pages");
    let start = harness.now();
    let at = |millis| Timestamp::from_millis(start.as_millis() + millis);
    let filters: [(Filter, Matcher); 5] = [
        (Filter { actor: Some("ops".into()), ..Filter::default() }, |number| number < 4),
        (Filter { action: Some("breaker.reset".into()), ..Filter::default() }, |number| {
            usize::is_multiple_of(number, 3)
        }),
        (Filter { target: Some("s1".into()), ..Filter::default() }, |number| number % 2 == 1),
        (Filter { after: Some(at(2)), before: Some(at(5)), ..Filter::default() }, |number| {
            (2..5).contains(&number)
        }),
        (Filter { actor: Some("nobody".into()), ..Filter::default() }, |_| false),
    ];
    for (filter, is_match) in filters {
        let expected: Vec<Record> = all
            .iter()
            .enumerate()
            .filter(|(number, _)| is_match(*number))
            .map(|(_, one)| one.clone())
            .rev()
            .collect();
        ensure_eq!(harness.audit_page(&filter, None, 10).await?.items, expected, "a filter");
    }
    Ok(())
}

pub(super) async fn prunes_old_records(harness: &Harness) -> CaseResult {
    const RETENTION: Duration = Duration::from_secs(3_600);
    let prune = async |limit| harness.audit.prune(RETENTION, limit, harness.deadline()).await;
    ensure_eq!(prune(10).await?, false, "nothing to forget");
    let old: Vec<Record> = (0..5).map(|number| record(harness, number, "a", "x.y", "s")).collect();
    harness.write_audit(&old).await?;
    ensure_eq!(prune(10).await?, false, "nothing is old");
    harness.advance(RETENTION + Duration::from_secs(60)).await?;
    let new = record(harness, 6, "a", "x.y", "s");
    harness.write_audit(std::slice::from_ref(&new)).await?;
    ensure_eq!(prune(2).await?, true, "there are more");
    let left = harness.audit_page(&Filter::default(), None, 10).await?.items;
    ensure_eq!(left, [new.clone(), old[4].clone(), old[3].clone(), old[2].clone()], "the oldest go first");
    while prune(2).await? {}
    let left = harness.audit_page(&Filter::default(), None, 10).await?.items;
    ensure_eq!(left, [new], "what is not old stays");
    Ok(())
}
