//! The conformance suite of `SharedCache`: a node's own cache and Redis must pass the same cases.
//!
//! A test builds fresh [`Nodes`] for each of the [`cases`] and runs the case on them.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use hub_core::id::NodeId;
use hub_core::limit::{
    DemandResult, Gcra, LimitDecision as Limits, LimitKey, LimitOutcome, LimitRequest, PermitDemand, Rate,
    decide,
};
use hub_core::message::{Attempt, AttemptOutcome, Message, Priority, Record, Status};
use hub_core::port::{CacheError, SharedCache};
use hub_core::time::Timestamp;

use super::fixtures::{message_id, service};
use super::{CaseResult, Failure, ensure, ensure_eq};

/// Two nodes that share the cache under test. All its permits are available.
pub struct Nodes {
    /// The first node's cache.
    pub first: Arc<dyn SharedCache>,
    /// The second node's cache; the same one if the cache is not shared.
    pub second: Arc<dyn SharedCache>,
    /// Whether the cache also keeps messages.
    pub keeps: bool,
}

pub type CaseFuture<'a> = Pin<Box<dyn Future<Output = CaseResult> + Send + 'a>>;

pub struct Case {
    pub name: &'static str,
    /// Runs it on fresh nodes.
    pub run: for<'a> fn(&'a Nodes) -> CaseFuture<'a>,
}

macro_rules! list {
    ($($case:ident),+ $(,)?) => {
        vec![$(Case { name: stringify!($case), run: |nodes| Box::pin($case(nodes)) }),+]
    };
}

#[must_use]
pub fn cases() -> Vec<Case> {
    list![
        gives_what_is_saved_and_no_more,
        keeps_keys_apart,
        refusals_cost_nothing,
        a_whole_is_all_or_none,
        the_caller_pays_for_what_passes,
        a_large_demand_overdraws_once,
        permits_come_back,
        nodes_share_one_count,
        decides_as_the_rule_says,
        shows_a_message_as_it_was_kept,
        keeps_nothing_that_may_change,
    ]
}

impl From<CacheError> for Failure {
    fn from(error: CacheError) -> Self {
        Self::new(error.to_string())
    }
}

/// A rate so slow that no permit comes back during a case.
fn non_refilling(burst: u32) -> Rate {
    Rate::every(Duration::from_secs(24 * 3600), burst)
}

fn caller(name: &str, rate: Rate, permits: u32) -> PermitDemand {
    PermitDemand { key: LimitKey::Caller(name.into()), rate, permits }
}

fn target(name: &str, rate: Rate, permits: u32) -> Result<PermitDemand, Failure> {
    Ok(PermitDemand { key: LimitKey::Target(service(name)?), rate, permits })
}

fn caller_request(demand: PermitDemand) -> LimitRequest {
    LimitRequest { caller: Some(demand), ..LimitRequest::default() }
}

async fn take_for_caller(
    cache: &Arc<dyn SharedCache>,
    demand: PermitDemand,
) -> Result<DemandResult, Failure> {
    let decision = cache.take_permits(&caller_request(demand)).await?;
    decision.caller.ok_or_else(|| Failure::new("no answer about the caller".to_owned()))
}

fn outcomes(decision: &Limits) -> Vec<LimitOutcome> {
    decision.results().map(|result| result.outcome).collect()
}

async fn gives_what_is_saved_and_no_more(nodes: &Nodes) -> CaseResult {
    let cache = &nodes.first;
    for left in [4, 3, 2] {
        let ruling = take_for_caller(cache, caller("a", non_refilling(5), 1)).await?;
        ensure_eq!((ruling.outcome, ruling.remaining), (LimitOutcome::Granted, left), "one of five");
    }
    let too_many = take_for_caller(cache, caller("a", non_refilling(5), 3)).await?;
    ensure_eq!((too_many.outcome, too_many.remaining), (LimitOutcome::Rejected, 2), "three of two");
    let day = Duration::from_secs(24 * 3600);
    ensure!(
        too_many.retry_after <= day && too_many.retry_after > day - Duration::from_secs(600),
        "waits {:?}",
        too_many.retry_after
    );
    ensure!(
        too_many.reset_after > 2 * day && too_many.reset_after <= 3 * day,
        "full in {:?}",
        too_many.reset_after
    );
    let rest = take_for_caller(cache, caller("a", non_refilling(5), 2)).await?;
    ensure_eq!(
        (rest.outcome, rest.remaining, rest.retry_after),
        (LimitOutcome::Granted, 0, Duration::ZERO),
        "two of two"
    );
    let none = take_for_caller(cache, caller("a", non_refilling(5), 1)).await?;
    ensure_eq!(none.outcome, LimitOutcome::Rejected, "one of none");
    Ok(())
}

async fn keeps_keys_apart(nodes: &Nodes) -> CaseResult {
    let cache = &nodes.first;
    for name in ["a", "b", "a:b", "", "ä\r\n {x}"] {
        ensure_eq!(
            take_for_caller(cache, caller(name, non_refilling(1), 1)).await?.outcome,
            LimitOutcome::Granted,
            name
        );
        ensure_eq!(
            take_for_caller(cache, caller(name, non_refilling(1), 1)).await?.outcome,
            LimitOutcome::Rejected,
            name
        );
    }
    let ask = LimitRequest {
        targets: vec![target("a", non_refilling(1), 1)?, target("b", non_refilling(1), 1)?],
        ..LimitRequest::default()
    };
    ensure_eq!(
        outcomes(&cache.take_permits(&ask).await?),
        [LimitOutcome::Granted, LimitOutcome::Granted],
        "targets named as callers"
    );
    let delivery =
        PermitDemand { key: LimitKey::Delivery(service("a")?), ..target("a", non_refilling(1), 1)? };
    let ask = LimitRequest { targets: vec![delivery], ..LimitRequest::default() };
    ensure_eq!(
        outcomes(&cache.take_permits(&ask).await?),
        [LimitOutcome::Granted],
        "deliveries to a target that was sent to"
    );
    ensure_eq!(outcomes(&cache.take_permits(&ask).await?), [LimitOutcome::Rejected], "more deliveries to it");
    Ok(())
}

async fn refusals_cost_nothing(nodes: &Nodes) -> CaseResult {
    let cache = &nodes.first;
    let ask = |permits| -> Result<LimitRequest, Failure> {
        let targets = vec![target("t", non_refilling(2), permits)?];
        Ok(LimitRequest { caller: Some(caller("a", non_refilling(9), permits)), targets, atomic: false })
    };
    ensure_eq!(
        outcomes(&cache.take_permits(&ask(2)?).await?),
        [LimitOutcome::Granted, LimitOutcome::Granted],
        "both have them"
    );
    let refused = cache.take_permits(&ask(1)?).await?;
    ensure_eq!(outcomes(&refused), [LimitOutcome::NotTaken, LimitOutcome::Rejected], "the target has none");
    ensure_eq!(refused.caller.map(|result| result.remaining), Some(7), "the caller's");
    let poor = LimitRequest {
        caller: Some(caller("poor", non_refilling(1), 2)),
        targets: vec![target("u", non_refilling(9), 1)?, target("v", non_refilling(9), 1)?],
        atomic: false,
    };
    ensure_eq!(
        take_for_caller(cache, caller("poor", non_refilling(1), 1)).await?.outcome,
        LimitOutcome::Granted,
        "its only one"
    );
    let refused = cache.take_permits(&poor).await?;
    ensure_eq!(
        outcomes(&refused),
        [LimitOutcome::Rejected, LimitOutcome::NotTaken, LimitOutcome::NotTaken],
        "the caller has none"
    );
    ensure_eq!(
        refused.targets.iter().map(|result| result.remaining).collect::<Vec<_>>(),
        [9, 9],
        "the targets'"
    );
    Ok(())
}

async fn a_whole_is_all_or_none(nodes: &Nodes) -> CaseResult {
    let cache = &nodes.first;
    let ask = |atomic| -> Result<LimitRequest, Failure> {
        let targets = vec![target("t", non_refilling(9), 3)?, target("u", non_refilling(2), 2)?];
        Ok(LimitRequest { caller: Some(caller("a", non_refilling(10), 5)), targets, atomic })
    };
    ensure_eq!(
        outcomes(&cache.take_permits(&ask(true)?).await?),
        [LimitOutcome::Granted; 3],
        "all have them"
    );
    let none = cache.take_permits(&ask(true)?).await?;
    ensure_eq!(
        outcomes(&none),
        [LimitOutcome::NotTaken, LimitOutcome::NotTaken, LimitOutcome::Rejected],
        "one has not"
    );
    ensure_eq!(none.results().map(|result| result.remaining).collect::<Vec<_>>(), [5, 6, 0], "left");
    Ok(())
}

async fn the_caller_pays_for_what_passes(nodes: &Nodes) -> CaseResult {
    let cache = &nodes.first;
    let ask = || -> Result<LimitRequest, Failure> {
        let targets = vec![target("t", non_refilling(9), 3)?, target("u", non_refilling(2), 2)?];
        Ok(LimitRequest { caller: Some(caller("a", non_refilling(8), 5)), targets, atomic: false })
    };
    cache.take_permits(&ask()?).await?;
    let part = cache.take_permits(&ask()?).await?;
    ensure_eq!(
        outcomes(&part),
        [LimitOutcome::Granted, LimitOutcome::Granted, LimitOutcome::Rejected],
        "three of five pass"
    );
    ensure_eq!(part.results().map(|result| result.remaining).collect::<Vec<_>>(), [0, 3, 0], "left");
    Ok(())
}

async fn a_large_demand_overdraws_once(nodes: &Nodes) -> CaseResult {
    let cache = &nodes.first;
    let large = take_for_caller(cache, caller("a", non_refilling(10), 25)).await?;
    ensure_eq!(
        (large.outcome, large.remaining),
        (LimitOutcome::Granted, 0),
        "more than can be saved, all saved"
    );
    let next = take_for_caller(cache, caller("a", non_refilling(10), 1)).await?;
    ensure_eq!(next.outcome, LimitOutcome::Rejected, "overdrawn");
    let days = next.retry_after.as_secs_f64() / (24.0 * 3600.0);
    ensure!((15.9..=16.0).contains(&days), "the next one in {days} days, expected 16");
    take_for_caller(cache, caller("b", non_refilling(10), 1)).await?;
    let refused = take_for_caller(cache, caller("b", non_refilling(10), 11)).await?;
    ensure_eq!(refused.outcome, LimitOutcome::Rejected, "more than can be saved, one is gone");
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "permits come back in real time")]
async fn permits_come_back(nodes: &Nodes) -> CaseResult {
    let cache = &nodes.first;
    let rate = Rate::every(Duration::from_millis(40), 3);
    let started = Instant::now();
    let mut taken = 0_u32;
    let mut refused = 0_u32;
    while taken < 12 {
        let ruling = take_for_caller(cache, caller("a", rate, 1)).await?;
        if ruling.outcome == LimitOutcome::Granted {
            taken += 1;
        } else {
            refused += 1;
            ensure!(
                ruling.retry_after <= Duration::from_millis(40),
                "waits {:?} for one of 40 ms",
                ruling.retry_after
            );
            tokio::time::sleep(ruling.retry_after).await;
        }
        ensure!(started.elapsed() < Duration::from_secs(60), "{taken} permits in a minute");
    }
    // Nine of the twelve permits had to be regained; those that came while none was requested may have been
    // lost.
    ensure!(started.elapsed() >= Duration::from_millis(9 * 40 - 10), "too fast: {:?}", started.elapsed());
    ensure!(refused > 0 || started.elapsed() > Duration::from_millis(400), "nothing was refused");
    Ok(())
}

async fn nodes_share_one_count(nodes: &Nodes) -> CaseResult {
    let both = [&nodes.first, &nodes.second];
    let takes = (0..60).map(|turn| {
        let node = both.get(turn % 2).copied().unwrap_or(&nodes.first);
        take_for_caller(node, caller("a", non_refilling(25), 1))
    });
    let mut taken = 0;
    for ruling in join_all(takes).await {
        taken += u32::from(ruling?.outcome == LimitOutcome::Granted);
    }
    ensure_eq!(taken, 25, "permits taken by two nodes at once");
    Ok(())
}

/// A reproducible sequence of pseudo-random small numbers.
fn next_random(seed: &mut u64, bound: u64) -> u64 {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*seed >> 33) % bound
}

/// Every answer must equal that of the pure function, at a rate that restores no permits during the case.
async fn decides_as_the_rule_says(nodes: &Nodes) -> CaseResult {
    let bursts = [40, 20, 7];
    let mut meters = [Gcra::default(); 3];
    let mut seed = 11;
    let mut fates = Vec::new();
    for round in 0..200 {
        let number = |seed: &mut u64| u32::try_from(next_random(seed, 5)).unwrap_or(0);
        let first = number(&mut seed);
        let second = number(&mut seed);
        let atomic = next_random(&mut seed, 2) == 0;
        let mut targets = Vec::new();
        let mut places = Vec::new();
        if next_random(&mut seed, 3) > 0 {
            places.push(0);
        }
        for (at, name, permits) in [(1, "t", first), (2, "u", second)] {
            if permits > 0 {
                targets.push(target(name, non_refilling(bursts[at]), permits)?);
                places.push(at);
            }
        }
        let limited = places.first() == Some(&0) && first + second > 0;
        places.retain(|at| limited || *at > 0);
        let caller = limited.then(|| caller("a", non_refilling(bursts[0]), first + second));
        let ask = LimitRequest { caller, targets, atomic };
        let mut own: Vec<Gcra> = places.iter().map(|at| meters[*at]).collect();
        let expected = decide(&ask, &mut own, 0);
        for (at, meter) in places.iter().zip(own) {
            meters[*at] = meter;
        }
        let found = nodes.first.take_permits(&ask).await?;
        let plain = |decision: &Limits| {
            decision.results().map(|one| (one.outcome, one.remaining)).collect::<Vec<_>>()
        };
        ensure_eq!(plain(&found), plain(&expected), &format!("round {round}: {ask:?}"));
        fates.extend(expected.results().map(|result| result.outcome));
    }
    for fate in [LimitOutcome::Granted, LimitOutcome::Rejected, LimitOutcome::NotTaken] {
        ensure!(fates.contains(&fate), "{fate:?} did not occur");
    }
    Ok(())
}

fn record(number: u64, status: Status) -> Result<Record, Failure> {
    let now = Timestamp::from_millis(1_800_000_000_123);
    Ok(Record {
        message: Message {
            id: message_id(now, number),
            sender: service("sender")?,
            target: service("target")?,
            message_type: "thing.happened".into(),
            content: "{ \"b\": 1.00, \"a\": [1e3, \"\\u00e4\\u0000\"],\"a\":2 }".into(),
            metadata: Some("{\"z\":1}".into()),
            priority: Priority::default(),
            created_at: now,
            expires_at: Some(now.plus(Duration::from_secs(60))),
            max_retries: Some(3),
            traceparent: None,
            ordering_key: None,
            extras: None,
        },
        status,
        retry_count: 1,
        processed_at: Some(now.plus(Duration::from_secs(2))),
        error_message: Some("it failed: \"ä\"".into()),
        dead_reason: None,
        deliver_at: None,
        retry_at: None,
        holder: None,
        attempts: vec![Attempt {
            number: 1,
            node: NodeId(7),
            instance: None,
            started_at: now,
            duration_ms: 12,
            outcome: AttemptOutcome::Delivered,
            http_status: Some(204),
            error_class: None,
            response: Some("answer\n".into()),
        }],
    })
}

async fn shows_a_message_as_it_was_kept(nodes: &Nodes) -> CaseResult {
    let ends = [Status::Delivered, Status::Cancelled, Status::Expired];
    for (number, status) in (1..).zip(ends) {
        let record = record(number, status)?;
        ensure_eq!(nodes.first.get_finished(record.message.id).await?, None, "before it was kept");
        nodes.first.put_finished(&record, Duration::from_secs(600)).await?;
        let found = nodes.second.get_finished(record.message.id).await?;
        let id = record.message.id;
        ensure_eq!(found, nodes.keeps.then_some(record), "as it was kept");

        nodes.second.forget_finished(&[id]).await;
        ensure_eq!(nodes.first.get_finished(id).await?, None, "after another node has erased it");
    }
    let mut large = record(9, Status::Delivered)?;
    large.message.content = format!("\"{}\"", "x".repeat(1 << 20)).into();
    nodes.first.put_finished(&large, Duration::from_secs(600)).await?;
    let found = nodes.second.get_finished(large.message.id).await?;
    ensure!(found.is_none_or(|found| found == large), "a large one, if it is kept");
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "what is kept goes in real time")]
async fn keeps_nothing_that_may_change(nodes: &Nodes) -> CaseResult {
    for (number, status) in (1..).zip(Status::ALL) {
        if matches!(status, Status::Delivered | Status::Cancelled | Status::Expired) {
            continue;
        }
        let record = record(number, status)?;
        nodes.first.put_finished(&record, Duration::from_secs(600)).await?;
        ensure_eq!(nodes.first.get_finished(record.message.id).await?, None, status.into_str());
    }
    let short = record(99, Status::Delivered)?;
    nodes.first.put_finished(&short, Duration::from_millis(50)).await?;
    let started = Instant::now();
    while nodes.second.get_finished(short.message.id).await?.is_some() {
        ensure!(started.elapsed() < Duration::from_secs(60), "kept for longer than 50 ms");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    nodes.first.put_finished(&short, Duration::ZERO).await?;
    ensure_eq!(nodes.second.get_finished(short.message.id).await?, None, "kept for no time");
    Ok(())
}
