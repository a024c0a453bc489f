//! A target fails in several ways, and recovers: the hub leaves it alone, its messages wait, and no other
//! target is affected.

use anyhow::Context;
use hub_chaos_tests::receiver::Behavior;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, sizes, wait};

use super::harness::{FAILING, HEALTHY, Harness, Store, TRANSITION_TIMEOUT, print_line};
use super::view::{Breaker, Events};

/// How a target fails.
#[derive(Clone, Copy, Debug)]
enum FailureMode {
    /// Its port is closed.
    Away,
    /// It answers like this, or not at all.
    Responds(Behavior),
}

const HANGS: FailureMode = FailureMode::Responds(Behavior::Hangs);
const ERRS: FailureMode = FailureMode::Responds(Behavior::Rejects(500, None));
const FLAPS: FailureMode = FailureMode::Responds(Behavior::Flaps);

/// So many throttled calls that at least one of the three nodes has seen `min_calls` of them.
const THROTTLED: usize = 60;

/// All failure modes in a long run, otherwise only these.
fn failure_modes(short: &'static [FailureMode]) -> &'static [FailureMode] {
    let all = &[HANGS, FailureMode::Away, ERRS, FLAPS];
    if sizes::current().all_fault_kinds { all } else { short }
}

/// `busy` is the status with which the target throttles.
async fn outages(dir: &TestDir, store: Store, busy: u16, illnesses: &[FailureMode]) -> anyhow::Result<()> {
    let mut harness = Harness::start_stable(dir, store).await?;
    harness.start_load(harness.nodes())?;
    let first = harness.post_many(harness.nodes(), FAILING, 5).await?;
    harness.wait_for_accepted(&harness.failing, &first).await?;
    throttles(&harness, Behavior::Rejects(busy, Some(1))).await?;
    for failure_mode in illnesses {
        outage(&mut harness, *failure_mode).await.with_context(|| format!("{failure_mode:?}"))?;
    }
    harness.verify().await.map(drop)
}

async fn outage(harness: &mut Harness, failure_mode: FailureMode) -> anyhow::Result<()> {
    let before = harness.breaker(0, FAILING).await?.epoch;
    match failure_mode {
        FailureMode::Away => harness.failing.close().await,
        FailureMode::Responds(behavior) => harness.failing.set_behavior(behavior),
    }
    let mut ids = harness.post_many(harness.nodes(), FAILING, 8).await?;
    harness
        .wait_for_breaker(harness.nodes(), "open everywhere", |view| !view.is_closed() && view.epoch > before)
        .await?;
    // When the first probe has ended, so have all calls that began before the breaker opened.
    harness.wait_for_events(0, "a probe has failed", |events| failed_probes(events, before) > 0).await?;
    let epoch = wait::until("no call is under way", TRANSITION_TIMEOUT, async || {
        let epoch = harness.breaker(0, FAILING).await?.epoch;
        Ok(harness.failing.reset_calls().map(|()| epoch))
    })
    .await?;
    let parked = harness.post_many(harness.nodes(), FAILING, 2).await?;
    assert_parked(harness, &parked).await?;
    if let FailureMode::Responds(behavior) = failure_mode {
        harness.failing.set_behavior(behavior);
    }
    let opened_at = harness.breaker(0, FAILING).await?.opened_at;
    let beside = harness.post_many(harness.nodes(), HEALTHY, 10).await?;
    harness.wait_for_accepted(&harness.healthy, &beside).await?;
    harness.wait_for_events(0, "another probe has failed", |events| failed_probes(events, epoch) > 0).await?;
    if is_flapping(failure_mode) {
        wait::until("a probe succeeds among those that fail", TRANSITION_TIMEOUT, async || {
            Ok((harness.failing.calls().accepted > 0).then_some(()))
        })
        .await?;
    }
    let spent = assert_only_probes(harness, &parked, epoch).await?;
    let now = harness.breaker(0, FAILING).await?;
    anyhow::ensure!(opened_at.is_some() && now.opened_at == opened_at, "not open all the time: {now:?}");
    print_line(format!("{failure_mode:?}: {spent}"))?;

    match failure_mode {
        FailureMode::Away => harness.failing.reopen().await?,
        FailureMode::Responds(_) => harness.failing.set_behavior(Behavior::Healthy),
    }
    harness.wait_for_breaker(harness.nodes(), "closed everywhere", Breaker::is_closed).await?;
    ids.extend(parked);
    harness.wait_for_accepted(&harness.failing, &ids).await
}

fn is_flapping(failure_mode: FailureMode) -> bool {
    matches!(failure_mode, FailureMode::Responds(Behavior::Flaps))
}

/// Probes that failed after an epoch.
fn failed_probes(events: &Events, epoch: u64) -> usize {
    events.since(epoch, "probe_failed")
}

/// Waits until every node shows that each of these messages waits, and until when.
async fn assert_parked(harness: &Harness, parked: &[String]) -> anyhow::Result<()> {
    for id in parked {
        for node in harness.nodes() {
            wait::until("it waits for the breaker", TRANSITION_TIMEOUT, async || {
                let message = harness.message(node, id).await?;
                let waits = matches!(message.status.as_str(), "pending" | "retrying" | "delivering");
                anyhow::ensure!(waits && message.retry_at.is_some(), "node {node}: {message:?}");
                Ok(Some(()))
            })
            .await?;
        }
    }
    Ok(())
}

/// Checks that since `epoch` only probes have reached the target, one at a time, and that waiting messages
/// have spent attempts on nothing else.
async fn assert_only_probes(harness: &Harness, parked: &[String], epoch: u64) -> anyhow::Result<String> {
    let mut attempts = 0;
    for id in parked {
        attempts += harness.message(0, id).await?.attempts.len();
    }
    let calls = harness.failing.calls();
    let events = harness.events(0, FAILING).await?;
    // A probe that succeeds is followed by another under the same grant.
    let probes = events.since(epoch, "probe_granted") + calls.accepted;
    anyhow::ensure!(calls.peak <= 1, "{calls:?}: more than one probe at a time");
    anyhow::ensure!(calls.total <= probes, "{calls:?}, but only {probes} probes");
    anyhow::ensure!(attempts <= probes, "{attempts} attempts were spent, but only {probes} probes made");
    Ok(format!("{probes} probes, {} calls, {} at a time, {attempts} attempts spent", calls.total, calls.peak))
}

/// The target asks for a pause whenever it is called. It is alive, so its breaker stays closed.
async fn throttles(harness: &Harness, behavior: Behavior) -> anyhow::Result<()> {
    let before = harness.breaker(0, FAILING).await?;
    wait::until("no call is under way", TRANSITION_TIMEOUT, async || Ok(harness.failing.reset_calls()))
        .await?;
    harness.failing.set_behavior(behavior);
    let ids = harness.post_many(harness.nodes(), FAILING, 8).await?;
    wait::until("it throttles more than `min_calls` calls", TRANSITION_TIMEOUT, async || {
        let calls = harness.failing.calls();
        Ok((calls.total - calls.accepted > THROTTLED).then_some(()))
    })
    .await?;
    harness.failing.set_behavior(Behavior::Healthy);
    harness.wait_for_accepted(&harness.failing, &ids).await?;
    let after = harness.breaker(0, FAILING).await?;
    anyhow::ensure!(after.epoch == before.epoch, "{before:?} became {after:?}");
    Ok(())
}

mod extended {
    use super::*;

    #[test]
    fn a_sick_target_is_left_alone_where_every_node_delivers() -> anyhow::Result<()> {
        scenario::run_concurrently("breakers-outage-postgres", async |dir| {
            let illnesses = failure_modes(&[FailureMode::Away, ERRS, FLAPS]);
            Box::pin(outages(dir, Store::Postgres, 503, illnesses)).await
        })
    }

    #[test]
    fn a_sick_target_is_left_alone() -> anyhow::Result<()> {
        scenario::run_concurrently("breakers-outage", async |dir| {
            let illnesses = failure_modes(&[HANGS, FLAPS]);
            Box::pin(outages(dir, Store::Embedded, 429, illnesses)).await
        })
    }
}
