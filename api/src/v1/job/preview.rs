//! Counts the messages that a job would take, and shows the newest.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use axum::response::Response;
use hub_core::control::State;
use hub_core::job::{Action, Exclusion, JobCursor, JobSpec};
use hub_core::job_scan::scan;
use hub_core::message::Record;
use hub_core::time::Timestamp;
use hub_types::job::{JobExclusion, JobPreview};

use crate::extract::Caller;
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::message::preview_response;

/// Counting stops at this number.
const MAX_COUNTED: usize = 10_000;
/// Maximum number of messages shown.
const MAX_SAMPLES: usize = 10;
/// Maximum number of messages in one read of the store.
pub(crate) const PAGE_SIZE: u32 = 500;
/// How long to count. Rare matches among very many messages take longer.
pub(crate) const COUNT_TIMEOUT: Duration = Duration::from_secs(8);

/// What a job would take now.
pub(crate) struct Matches {
    pub(crate) count: u64,
    /// Whether there may be more than were counted.
    pub(crate) more: bool,
    pub(crate) excluded: Vec<JobExclusion>,
    newest: Vec<Record>,
    sagas: u64,
    out_of_order: u64,
}

pub(super) async fn preview(hub: &Hub, caller: &Caller, spec: &JobSpec) -> Result<Response, Problem> {
    let state = hub.view.current();
    let Matches { count, more, excluded, mut newest, sagas, out_of_order } =
        find_matches(hub, &state, spec).await?;

    // For the target's reasons.
    if spec.action.is_for_dead_letters() {
        let deadline = hub.deadline();
        hub.store_call(deadline, hub.store.load_last_attempts(&mut newest, deadline))
            .await
            .map_err(read_problem)?;
    }

    let now = spec.started_at.plus(Duration::from_millis(1));
    let after = spec.selector.after.filter(|_| spec.action == Action::Resend);
    preview_response(caller, &state, &newest, |newest| JobPreview {
        matched: count,
        more,
        newest,
        sagas: (spec.action == Action::Erase).then_some(sagas),
        out_of_order: (spec.action == Action::Replay).then_some(out_of_order),
        excluded,
        cutoff: spec.selector.before.map_or(now, |before| before.min(now)),
        history_since: after.and_then(|after| exceeded_history(hub, after)),
    })
}

pub(crate) async fn find_matches(hub: &Hub, state: &State, spec: &JobSpec) -> Result<Matches, Problem> {
    let deadline = hub.long_deadline();
    let enough = hub.clock.instant() + COUNT_TIMEOUT;
    let mut matched = HashSet::new();
    let mut excluded = BTreeMap::<Exclusion, JobExclusion>::new();
    let mut seen = HashSet::new();
    let mut saga_count = 0;
    let mut out_of_order = 0;

    let mut newest = Vec::<Record>::new();
    let mut cursor = Some(JobCursor::default());
    while let Some(at) = cursor {
        if matched.len() > MAX_COUNTED || hub.clock.instant() >= enough {
            break;
        }
        let found = scan(&*hub.store, state, spec, at, PAGE_SIZE, deadline);
        let found = hub.store_call(deadline, found).await.map_err(read_problem)?;
        for (id, exclusion) in found.excluded {
            // A message can be found in several lists, or both by itself and through its saga.
            if matches!(exclusion, Exclusion::OpenSaga | Exclusion::Damaged) && !seen.insert(id) {
                continue;
            }

            let group = excluded.entry(exclusion).or_insert_with(|| JobExclusion {
                reason: exclusion.into_str().to_owned(),
                explanation: exclusion.describe().to_owned(),
                count: 0,
                ids: Vec::new(),
            });
            group.count += 1;
            group.ids.extend((group.ids.len() < MAX_SAMPLES).then_some(id));
        }
        saga_count += found.sagas.len() as u64;

        // A message that changes its state meanwhile is read twice.
        for record in found.records.into_iter().filter(|record| matched.insert(record.message.id)) {
            out_of_order += u64::from(record.replays_out_of_order());
            newest.push(record);
        }
        newest.sort_unstable_by_key(|record| std::cmp::Reverse(record.message.id));
        newest.truncate(MAX_SAMPLES);
        cursor = found.next;
    }

    Ok(Matches {
        count: matched.len().min(MAX_COUNTED) as u64,
        more: cursor.is_some() || matched.len() > MAX_COUNTED,
        excluded: excluded.into_values().collect(),
        newest,
        sagas: saga_count,
        out_of_order: out_of_order.min(MAX_COUNTED as u64),
    })
}

/// Where the history begins, if that is later than `wanted`.
pub(crate) fn exceeded_history(hub: &Hub, wanted: Timestamp) -> Option<Timestamp> {
    // The oldest message does not show it: nothing may have been sent before, or all may be deleted.
    let trimmed_until = hub.cluster.status().store.map_or(Timestamp::EPOCH, |store| store.trimmed_until);
    let options = hub.options.get();
    let since = trimmed_until.max(options.deleted_until).max(hub.clock.now().minus(options.retention));
    (wanted < since).then_some(since)
}
