//! Refuses a replay that would deliver a message after newer ones of its ordering key, until the caller
//! chooses. The hub cannot: an old address must not win, but an old deposit must not be lost.

use hub_core::error::{FieldError, code};
use hub_core::formats::Formats;
use hub_core::job::{JobCursor, JobSpec};
use hub_core::job_scan::scan;
use hub_core::message::{Record, Status};
use hub_core::port::DeadLetterOutcome;
use hub_types::enums::OutOfOrder;

use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::job::{COUNT_TIMEOUT, PAGE_SIZE};

const CONSEQUENCE: &str = "would arrive after newer messages of its ordering key";
const JOB_CHOICE: &str = "Nothing was replayed. Set `out_of_order` (--out-of-order) to `send` to replay such \
                          dead letters, or to `skip` to leave them out";

/// Replays one dead letter.
pub(super) async fn replay(
    hub: &Hub,
    record: &Record,
    choice: Option<OutOfOrder>,
) -> Result<DeadLetterOutcome, Problem> {
    let (id, deadline) = (record.message.id, hub.deadline());
    if choice != Some(OutOfOrder::Send) {
        // It could become a dead letter before the write, and would be replayed unchecked.
        if record.status != Status::DeadLetter {
            return Ok(DeadLetterOutcome::Conflict(record.status));
        }
        if record.replays_out_of_order() {
            let detail = format!(
                "the dead letter {CONSEQUENCE}. To replay it anyway, set `out_of_order` (--out-of-order) to `send`"
            );
            return Err(Problem::new(code::OUT_OF_ORDER, detail).message_id(id));
        }
    }
    Ok(hub.store_call(deadline, hub.store.replay(id, deadline)).await?)
}

/// Refuses a job that replays, if it needs a choice and has none. Otherwise makes the job follow the choice.
pub(crate) async fn apply_to_job(
    hub: &Hub,
    spec: &mut JobSpec,
    choice: Option<OutOfOrder>,
) -> Result<(), Problem> {
    let can_skip = hub.read_control(true, hub.deadline()).await?.formats >= Formats::V0_7;
    match choice {
        None => require_in_order(hub, spec).await?,
        Some(OutOfOrder::Skip) if !can_skip => {
            let detail = format!("`skip` {}", Formats::V0_7.upgrade_required_message());
            return Err(Problem::fields(vec![FieldError::invalid("/out_of_order", detail)]));
        }
        Some(_) => {}
    }

    // Without a choice, this covers a dead letter that is too new for the list that was just read.
    spec.selector.skips_out_of_order = can_skip && choice != Some(OutOfOrder::Send);
    Ok(())
}

async fn require_in_order(hub: &Hub, spec: &JobSpec) -> Result<(), Problem> {
    let state = hub.view.current();
    let deadline = hub.long_deadline();
    let enough = hub.clock.instant() + COUNT_TIMEOUT;

    let mut cursor = Some(JobCursor::default());
    while let Some(at) = cursor {
        if hub.clock.instant() >= enough {
            let detail =
                format!("too many dead letters match to check whether one {CONSEQUENCE}. {JOB_CHOICE}");
            return Err(Problem::new(code::OUT_OF_ORDER, detail));
        }

        let page = scan(&*hub.store, &state, spec, at, PAGE_SIZE, deadline);
        let page = hub.store_call(deadline, page).await.map_err(read_problem)?;
        if let Some(record) = page.records.iter().find(|record| record.replays_out_of_order()) {
            let detail = format!("at least one of the dead letters {CONSEQUENCE}. {JOB_CHOICE}");
            return Err(Problem::new(code::OUT_OF_ORDER, detail).message_id(record.message.id));
        }
        cursor = page.next;
    }
    Ok(())
}
