//! The work that depends on the name of a service or a topic. Messages, sagas and schedules know their target
//! only by its name, so removing it can leave them unfinished, and reusing it can hand them to someone else.

use std::time::{Duration, Instant};

use hub_core::backlog::Backlog;
use hub_core::control::State;
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::message::{Filter, Status};
use hub_core::port::Consistency;

use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;

/// How often a drain checks whether the backlog is empty.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the deletion of a topic waits for its fan-out.
const FAN_OUT_WAIT: Duration = Duration::from_secs(2);

/// Refuses to remove a service that sagas need, or a topic whose subscribers have not got all publications.
pub(super) async fn check_removal(hub: &Hub, state: &State, name: &ServiceName) -> Result<(), Problem> {
    let is_service = state.services.get(name).is_some_and(|service| !service.is_topic());
    if is_service && let Some(sagas) = open_sagas(state, name) {
        let detail =
            format!("{name} is still needed for an action, a compensation or an end message: {sagas}");
        return Err(needs_force(&detail));
    }

    if state.subscriptions.contains_key(name) {
        let open = drain(hub, name, hub.deadline().min(hub.clock.instant() + FAN_OUT_WAIT)).await?;
        if open > 0 || has_held_messages(hub, name).await? {
            let detail =
                format!("{name} has open or held publications, which its subscribers would never get");
            return Err(needs_force(&detail));
        }
    }
    Ok(())
}

/// Refuses a new topic that would get what is meant for a service.
pub(super) async fn check_new_topic(hub: &Hub, name: &ServiceName) -> Result<(), Problem> {
    let state = hub.read_control(true, hub.deadline()).await?;
    if state.services.contains_key(name) {
        return Ok(());
    }

    let mut work: Vec<_> =
        open_sagas(&state, name).into_iter().chain(schedules(&state, name, false)).collect();
    if !state.deleted_topics.contains_key(name) {
        work.extend(messages(hub, name).await?);
    }
    if work.is_empty() {
        return Ok(());
    }

    let detail = format!("the topic would get what waits for a service {name}: {}", work.join("; "));
    Err(needs_force(&detail))
}

/// Refuses a new service that would get the publications of a deleted topic.
pub(super) async fn check_new_service(hub: &Hub, name: &ServiceName) -> Result<(), Problem> {
    // Services register whenever they start. That needs no read barrier, and no store.
    let local = hub.view.current();
    if local.topic(name).is_none() && !was_topic(&local, name) {
        return Ok(());
    }
    let state = hub.read_control(true, hub.deadline()).await?;
    if !was_topic(&state, name) {
        return Ok(());
    }

    let mut work = messages(hub, name).await?;
    work.extend(schedules(&state, name, true));
    if work.is_empty() {
        return Ok(());
    }

    let detail = format!(
        "the service would get what waits for the deleted topic {name}: {}. Cancel, discard or delete these first",
        work.join("; ")
    );
    Err(Problem::new(code::NAME_IN_USE, detail))
}

/// Whether the unused name was last a topic's. Of a deletion under the formats of 0.3, only schedules can
/// tell.
fn was_topic(state: &State, name: &ServiceName) -> bool {
    state.deleted_topics.contains_key(name)
        || (!state.services.contains_key(name) && schedules(state, name, true).is_some())
}

/// Waits until a target has no open messages, or until the deadline is near. Returns how many are left.
pub(super) async fn drain(hub: &Hub, name: &ServiceName, deadline: Instant) -> Result<u64, Problem> {
    catch_up(hub).await?;
    loop {
        let depth = backlog(hub, name).await?.depth;
        if depth == 0 || hub.clock.instant() + DRAIN_POLL_INTERVAL >= deadline {
            return Ok(depth);
        }
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

fn needs_force(cause: &str) -> Problem {
    Problem::new(
        code::NAME_IN_USE,
        format!("{cause}. To go ahead anyway, add `--force` (in the API, `force=true`)"),
    )
}

fn open_sagas(state: &State, name: &ServiceName) -> Option<String> {
    let mut sagas = state.sagas.needing(name);
    let oldest = sagas.next()?.id;
    Some(format!("open sagas ({}, such as {oldest})", 1 + sagas.count()))
}

fn schedules(state: &State, name: &ServiceName, is_publication: bool) -> Option<String> {
    let mut schedules =
        state.schedules_to(name).filter(|schedule| schedule.definition.is_publication == is_publication);
    let first = &schedules.next()?.name;
    Some(format!("schedules ({}, such as {first})", 1 + schedules.count()))
}

/// The messages that a target can still get, in words.
async fn messages(hub: &Hub, name: &ServiceName) -> Result<Vec<String>, Problem> {
    catch_up(hub).await?;
    let Backlog { depth, dead_letters, .. } = backlog(hub, name).await?;

    let kinds = [
        (depth > 0).then(|| format!("open messages ({depth})")),
        (dead_letters > 0).then(|| format!("dead letters ({dead_letters})")),
        has_held_messages(hub, name).await?.then(|| "held messages".to_owned()),
    ];
    Ok(kinds.into_iter().flatten().collect())
}

/// On a node that lags, counters and lists leave out the newest messages. Reading any message makes the node
/// catch up.
async fn catch_up(hub: &Hub) -> Result<(), Problem> {
    let deadline = hub.deadline();
    let any = hub.store.get(hub.ids.message_id(hub.clock.now()), Consistency::Linearizable, deadline);
    hub.store_call(deadline, any).await.map(drop).map_err(read_problem)
}

async fn backlog(hub: &Hub, name: &ServiceName) -> Result<Backlog, Problem> {
    hub.store_call(hub.deadline(), hub.store.backlog(name)).await.map_err(read_problem)
}

async fn has_held_messages(hub: &Hub, name: &ServiceName) -> Result<bool, Problem> {
    let filter = Filter { status: Some(Status::Held), target: Some(name.clone()), ..Filter::default() };
    let deadline = hub.deadline();
    let mut cursor = None;
    loop {
        let page =
            hub.store_call(deadline, hub.store.list(&filter, cursor, 1)).await.map_err(read_problem)?;
        cursor = page.next;
        if !page.items.is_empty() || cursor.is_none() {
            return Ok(!page.items.is_empty());
        }
    }
}
