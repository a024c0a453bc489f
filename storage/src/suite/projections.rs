//! The conformance suite of `BreakerProjection`: projections are written once per state, are never replaced
//! by older ones, and are removed with their service.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{Config, Initiator, Mode, Phase, Record, State, Transition, TransitionReason};
use hub_core::id::ServiceName;
use hub_core::port::{BreakerProjection, BreakerSnapshot, Clock};
use hub_core::time::Timestamp;

use super::{CaseResult, Failure, ManualClock, ensure, ensure_eq};

/// A projected breaker, as read by another program.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProjectedBreaker {
    pub service: String,
    pub state: String,
    pub epoch: u64,
    pub reason: Option<String>,
    /// The time of its last failure.
    pub last_failure: Timestamp,
}

/// An operation of another program.
pub type ExternalOp<T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send>>;

/// The projections under test, and another program's access to them.
pub struct ProjectionHarness {
    /// The port that a leader uses.
    pub projections: Arc<dyn BreakerProjection>,
    /// Reads all projections, by service.
    pub read_all: Arc<dyn Fn() -> ExternalOp<Vec<ProjectedBreaker>> + Send + Sync>,
    /// The port that the leader of a recovered cluster uses.
    pub after_recovery: Arc<dyn BreakerProjection>,
    /// Changes the state of every projection by hand.
    pub corrupt: Arc<dyn Fn() -> ExternalOp<()> + Send + Sync>,
    /// Removes every projection by hand.
    pub wipe: Arc<dyn Fn() -> ExternalOp<()> + Send + Sync>,
}

pub type CaseFuture<'a> = Pin<Box<dyn Future<Output = CaseResult> + Send + 'a>>;

pub struct Case {
    pub name: &'static str,
    /// Runs the case. There must be no projections yet.
    pub run: for<'a> fn(&'a ProjectionHarness) -> CaseFuture<'a>,
}

#[must_use]
pub fn cases() -> Vec<Case> {
    macro_rules! list {
        ($($case:ident),+ $(,)?) => {
            vec![$(Case { name: stringify!($case), run: |harness| Box::pin($case(harness)) }),+]
        };
    }
    list![
        shows_what_was_written,
        ignores_stale_writes,
        repairs_corrupted_rows,
        removes_what_is_gone,
        reports_intact_rows,
        detects_lost_rows,
        orders_by_generation_first,
        writes_a_thousand_rows,
    ]
}

const REASON: &str = "it's \"down\" \u{e4}\n{}";
/// The time of every event in the suite's projections.
const EVENT_TIME: i64 = 1_800_000_000_123;

/// A breaker with a single state transition, at its epoch.
#[must_use]
pub fn breaker_snapshot(service: ServiceName, epoch: u64, open: bool) -> BreakerSnapshot {
    let at = Timestamp::from_millis(EVENT_TIME);
    let phase = if open {
        Phase::Open { opened_at: at, retry_at: at, retry_after_until: None }
    } else {
        Record::default().phase
    };
    let mode = if open { Mode::ForcedOpen } else { Mode::Auto };
    let initiator = Initiator::Operator { actor: "ops".into(), reason: Some(REASON.into()) };
    let transition = Transition {
        at,
        epoch,
        from: State::Closed,
        to: State::Open,
        reason: TransitionReason::ModeSet { mode },
        initiator,
    };
    let record = Record {
        epoch,
        phase,
        mode,
        reason: open.then(|| REASON.into()),
        failure_count: 7,
        last_failure: Some(at),
        transitions: [transition].into_iter().collect(),
        ..Record::default()
    };
    BreakerSnapshot { service, record: Arc::new(record), config: Config::default() }
}

fn service_name(name: &str) -> Result<ServiceName, Failure> {
    name.parse().map_err(|_| Failure::new(format!("{name} is not a valid name")))
}

fn deadline() -> std::time::Instant {
    ManualClock::default().instant() + Duration::from_secs(60)
}

impl ProjectionHarness {
    async fn write(&self, rows: &[(&str, u64, bool)], revision: u64) -> CaseResult {
        let mut all = Vec::new();
        for (service, epoch, open) in rows {
            all.push(breaker_snapshot(service_name(service)?, *epoch, *open));
        }
        Ok(self.projections.write(all, revision, deadline()).await?)
    }

    async fn finish(&self, kept: Option<&[&str]>, revision: u64) -> CaseResult {
        let kept = kept.map(|names| names.iter().map(|name| service_name(name)).collect()).transpose()?;
        Ok(self.projections.finish(kept, revision, deadline()).await?)
    }

    async fn is_intact(&self, count: usize, revision: u64) -> Result<bool, Failure> {
        Ok(self.projections.is_intact(count, revision, deadline()).await?)
    }

    async fn assert_projected(&self, rows: &[(&str, u64, bool)], what: &str) -> CaseResult {
        let expected: Vec<ProjectedBreaker> = rows
            .iter()
            .map(|(service, epoch, open)| ProjectedBreaker {
                service: (*service).to_owned(),
                state: if *open { "open" } else { "closed" }.to_owned(),
                epoch: *epoch,
                reason: open.then(|| REASON.to_owned()),
                last_failure: Timestamp::from_millis(EVENT_TIME),
            })
            .collect();
        ensure_eq!((self.read_all)().await?, expected, what);
        Ok(())
    }
}

async fn shows_what_was_written(harness: &ProjectionHarness) -> CaseResult {
    harness.assert_projected(&[], "nothing was written").await?;
    harness.write(&[], 9).await?;
    harness.write(&[("a", 3, true), ("b", 4, false)], 10).await?;
    harness.finish(None, 10).await?;
    harness.assert_projected(&[("a", 3, true), ("b", 4, false)], "written").await?;
    harness.write(&[("a", 11, false)], 11).await?;
    harness.assert_projected(&[("a", 11, false), ("b", 4, false)], "written over").await
}

async fn ignores_stale_writes(harness: &ProjectionHarness) -> CaseResult {
    harness.write(&[("a", 3, true), ("b", 4, false)], 10).await?;
    harness.finish(Some(&["a", "b"]), 10).await?;
    // Writes by a former leader, and repeated writes, change nothing.
    harness.write(&[("a", 2, false), ("b", 1, true), ("c", 3, false)], 9).await?;
    harness.finish(Some(&["a", "b", "c"]), 9).await?;
    harness.write(&[("a", 3, true)], 10).await?;
    harness
        .assert_projected(&[("a", 3, true), ("b", 4, false), ("c", 3, false)], "the newest of each")
        .await?;
    // Within an epoch, changes follow the order of the log.
    harness.write(&[("a", 3, false)], 12).await?;
    harness.write(&[("a", 3, true)], 11).await?;
    harness
        .assert_projected(&[("a", 3, false), ("b", 4, false), ("c", 3, false)], "the newest at one epoch")
        .await
}

async fn repairs_corrupted_rows(harness: &ProjectionHarness) -> CaseResult {
    harness.write(&[("a", 3, true), ("b", 4, true)], 10).await?;
    (harness.corrupt)().await?;
    ensure!((harness.read_all)().await?.iter().all(|row| row.state != "open"), "it was not changed by hand");
    harness.write(&[("a", 3, true), ("b", 4, true)], 10).await?;
    harness.assert_projected(&[("a", 3, true), ("b", 4, true)], "mended at the same state").await
}

async fn removes_what_is_gone(harness: &ProjectionHarness) -> CaseResult {
    harness.write(&[("a", 3, true), ("b", 4, false)], 10).await?;
    harness.finish(Some(&["a"]), 9).await?;
    harness.assert_projected(&[("a", 3, true), ("b", 4, false)], "b was written at a later state").await?;
    harness.finish(Some(&["a", "never"]), 10).await?;
    harness.assert_projected(&[("a", 3, true)], "b is gone").await?;
    harness.finish(Some(&[]), 11).await?;
    harness.assert_projected(&[], "all are gone").await
}

async fn reports_intact_rows(harness: &ProjectionHarness) -> CaseResult {
    harness.write(&[("a", 3, true), ("b", 4, false)], 10).await?;
    harness.finish(Some(&["a", "b"]), 10).await?;
    ensure!(harness.is_intact(2, 10).await?, "all is there");
    harness.write(&[("a", 11, true)], 12).await?;
    harness.finish(None, 12).await?;
    ensure!(harness.is_intact(2, 12).await?, "all is there, written over");
    ensure!(harness.is_intact(7, 10).await?, "what a later leader wrote is no loss");
    Ok(())
}

async fn detects_lost_rows(harness: &ProjectionHarness) -> CaseResult {
    harness.write(&[("a", 3, true), ("b", 4, false)], 10).await?;
    harness.finish(Some(&["a", "b"]), 10).await?;
    (harness.wipe)().await?;
    ensure!(!harness.is_intact(2, 10).await?, "nothing is there");
    harness.write(&[("a", 3, true), ("b", 4, false)], 10).await?;
    harness.finish(Some(&["a", "b"]), 10).await?;
    ensure!(harness.is_intact(2, 10).await?, "it was written again");
    harness.finish(Some(&["a"]), 11).await?;
    ensure!(harness.is_intact(1, 11).await?, "what was removed is no loss");
    ensure!(!harness.is_intact(2, 11).await?, "one is missing");
    Ok(())
}

/// Log indexes restart or go back when a cluster is recovered.
async fn orders_by_generation_first(harness: &ProjectionHarness) -> CaseResult {
    harness.write(&[("a", 50, true), ("b", 50, true)], 100).await?;
    harness.finish(Some(&["a", "b"]), 100).await?;
    ensure!(!harness.after_recovery.is_intact(1, 60, deadline()).await?, "it wrote nothing yet");
    harness
        .after_recovery
        .write(vec![breaker_snapshot(service_name("a")?, 40, false)], 60, deadline())
        .await?;
    harness.after_recovery.finish(Some(vec![service_name("a")?]), 60, deadline()).await?;
    ensure!(harness.after_recovery.is_intact(1, 60, deadline()).await?, "it wrote all");
    harness.assert_projected(&[("a", 40, false)], "written over, and removed").await?;
    // A node of the cluster that existed before the recovery.
    harness.write(&[("a", 101, true)], 101).await?;
    harness.finish(Some(&[]), 101).await?;
    harness.assert_projected(&[("a", 40, false)], "the recovered cluster's copies stay").await
}

async fn writes_a_thousand_rows(harness: &ProjectionHarness) -> CaseResult {
    let names: Vec<String> = (0..1_000).map(|number| format!("service-{number:04}")).collect();
    let rows: Vec<(&str, u64, bool)> = names.iter().map(|name| (name.as_str(), 5, true)).collect();
    harness.write(&rows, 10).await?;
    harness.assert_projected(&rows, "a thousand").await?;
    harness.finish(Some(&[&names[7]]), 11).await?;
    harness.assert_projected(&rows[7..8], "all but one are gone").await
}
