//! Lists sagas: the open ones from the control state, and others by a search that includes the archive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::{ArchiveRow, saga_from_bytes};
use hub_core::id::{MessageId, SagaId, ServiceName};
use hub_core::port::StoreError;
use hub_core::saga::{Saga, Sagas, Status};
use hub_core::time::Timestamp;
use hub_types::saga::SagaPage;
use uuid::Version;

use super::lookup::{FoundSaga, archive, find_saga};
use super::rights::is_visible;
use super::view::saga_item;
use crate::extract::{Caller, Params, one_of};
use crate::hub::Hub;
use crate::parameters::ConsistencyParam;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::control::read;
use crate::v1::page::Pager;
use crate::v1::search::{ArchivePart, ArchiveWalk, search_deadline};
use crate::v1::transaction_lookup::SCOPES;

/// The value of `status` for both final states.
const ENDED: &str = "ended";
const STATUSES: [&str; 6] = ["running", "compensating", "stuck", "completed", "compensated", ENDED];

/// The node that gave a saga its id may have had a clock that is ahead.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// A filter; all conditions must match.
struct SagaFilter {
    status: Option<String>,
    owner: Option<String>,
    idempotency_key: Option<String>,
    key: Option<String>,
    sender: Option<ServiceName>,
    is_waiting: bool,
}

impl SagaFilter {
    fn from_params(params: &mut Params) -> Self {
        let status = params.text("status");
        if status.as_deref().is_some_and(|status| !STATUSES.contains(&status)) {
            params.invalid(format!("`status` must be {}", one_of(STATUSES)));
        }
        Self {
            status,
            owner: params.text("owner"),
            idempotency_key: params.text("idempotency_key"),
            key: params.text("key"),
            sender: params.parsed("sender_service", "the name of a service"),
            is_waiting: params.flag("waiting"),
        }
    }

    fn is_for_open_sagas(&self) -> bool {
        match self.status.as_deref() {
            Some(status) => Status::OPEN.map(<&str>::from).contains(&status),
            None => self.idempotency_key.is_none(),
        }
    }

    fn matches(&self, caller: &Caller, saga: &Saga) -> bool {
        let has_status = match self.status.as_deref() {
            Some(ENDED) => saga.ended_at().is_some(),
            Some(status) => status == saga.status().into_str(),
            None => true,
        };
        let idempotency_key = saga.definition.idempotency_key.as_ref().map(|(key, _)| &**key);

        has_status
            && is_visible(caller, saga)
            && self.owner.as_deref().is_none_or(|owner| *owner == *saga.definition.owner)
            && self.idempotency_key.as_deref().is_none_or(|wanted| idempotency_key == Some(wanted))
            && (self.key.is_none() || self.key.as_deref() == saga.definition.key.as_deref())
            && (self.sender.is_none() || self.sender.as_ref() == saga.definition.sender())
            && (!self.is_waiting || saga.has_open_wait())
    }

    /// The owner and the idempotency key, if only one saga can match.
    fn unique_key<'a>(&'a self, caller: &'a Caller) -> Option<(&'a str, &'a str)> {
        let sees_others = caller.0.has_scope(Scope::ClusterAdmin) || caller.is_manager();
        let owner = if sees_others { self.owner.as_deref()? } else { caller.0.subject.as_str() };
        Some((owner, self.idempotency_key.as_deref()?))
    }
}

#[derive(Default)]
struct FoundSagas {
    sagas: Vec<Arc<Saga>>,
    next_cursor: Option<String>,
    searched_to: Option<Timestamp>,
}

/// List sagas
///
/// The open ones, oldest first. With a final `status`, a `key` or an `idempotency_key`, also those that have
/// ended in the last 7 days, newest first. Such a page may be short although more follow: see `searched_to`.
/// Without `cluster:admin`: those that the caller may read.
#[utoipa::path(
    get,
    path = "/api/v1/sagas",
    operation_id = "listSagas",
    tag = "sagas",
    params(
        ("status" = Option<crate::enums::SagaStatusFilter>, Query, description = "In this state. `ended`: `completed` or `compensated`."),
        ("key" = Option<String>, Query, description = "With this key, whether open or ended. Needs no search."),
        ("sender_service" = Option<String>, Query, description = "Of this sender."),
        ("waiting" = Option<bool>, Query, description = "Only those that wait for a signal, or did when a restore stopped them."),
        ("idempotency_key" = Option<String>, Query, description = "Started with this idempotency key, whether open or ended."),
        ("owner" = Option<String>, Query, description = "Started by a token with this subject. With it, an idempotency key is found without a search."),
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 100.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page.", body = SagaPage)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.reach(&SCOPES)?;
    let consistency = params.consistency();
    let pager = Pager::<SagaId>::from_params(&mut params);
    let filter = SagaFilter::from_params(&mut params);
    params.finish()?;

    let control_read = read(&hub, consistency).await?;
    let table = &control_read.state.sagas;
    let found = if let Some(key) = &filter.key {
        with_key(&hub, &caller, table, key, &filter, &pager).await?
    } else if filter.is_for_open_sagas() {
        let matching = table.open().range(pager.range()).filter(|(_, saga)| filter.matches(&caller, saga));
        let (sagas, next_cursor) = pager.take(matching.map(|(id, saga)| (id, Arc::clone(saga))));
        FoundSagas { sagas, next_cursor, searched_to: None }
    } else if let Some((owner, key)) = filter.unique_key(&caller) {
        let saga =
            FoundSaga::by_idempotency_key(&hub, owner, key, hub.deadline()).await?.map(|found| found.saga);
        let sagas = saga.into_iter().filter(|saga| filter.matches(&caller, saga)).collect();
        FoundSagas { sagas, ..FoundSagas::default() }
    } else {
        search(&hub, &caller, table, &filter, &pager).await?
    };

    let items = found.sagas.iter().map(|saga| saga_item(saga)).collect();
    let page = SagaPage { items, next_cursor: found.next_cursor, searched_to: found.searched_to };
    Ok(control_read.respond(&hub, Json(page)))
}

/// The newest sagas with this key that match.
async fn with_key(
    hub: &Hub,
    caller: &Caller,
    table: &Sagas,
    key: &str,
    filter: &SagaFilter,
    pager: &Pager<SagaId>,
) -> Result<FoundSagas, Problem> {
    let deadline = hub.deadline();
    let archived =
        hub.store_call(deadline, archive(hub, deadline).ids_with_key(key, filter.sender.as_ref())).await;
    let mut ids: BTreeSet<SagaId> = archived.map_err(read_problem)?.into_iter().collect();
    ids.extend(table.with_key(key).map(|saga| saga.id));

    // One more than fits shows that there is another page.
    let mut sagas = Vec::new();
    for id in ids.into_iter().rev().filter(|id| pager.after.is_none_or(|after| *id < after)) {
        let saga = find_saga(hub, table, id, deadline).await?;
        sagas.extend(saga.filter(|saga| filter.matches(caller, saga)).map(|saga| (id, saga)));
        if sagas.len() > pager.limit {
            break;
        }
    }

    let (sagas, next_cursor) = pager.take(sagas.into_iter());
    Ok(FoundSagas { sagas, next_cursor, searched_to: None })
}

/// The newest sagas that match. `table` was read before the archive, so no saga is missing from both.
async fn search(
    hub: &Hub,
    caller: &Caller,
    table: &Sagas,
    filter: &SagaFilter,
    pager: &Pager<SagaId>,
) -> Result<FoundSagas, Problem> {
    let until = search_deadline(hub);

    // The id of a saga begins with its time. Those of transactions are all lower.
    let first = MessageId::first_at(Timestamp::EARLIEST_NOW).0;
    let end = MessageId::first_at(hub.clock.now().plus(MAX_CLOCK_SKEW)).0;
    let mut walk = ArchiveWalk::new(first..pager.after.map_or(end, |after| after.0.min(end)));

    let mut sagas: Vec<Arc<Saga>> = Vec::new();
    while let Some(part) = walk.next_part(hub).await? {
        for saga in sagas_of(part, table)?.into_values().rev().filter(|saga| filter.matches(caller, saga)) {
            if sagas.len() == pager.limit {
                let next_cursor = sagas.last().map(|last| last.id.to_string());
                return Ok(FoundSagas { sagas, next_cursor, searched_to: None });
            }
            sagas.push(saga);
        }

        if let Some(position) = walk.position().filter(|_| hub.clock.instant() >= until) {
            let searched_to = (sagas.len() < pager.limit).then(|| MessageId(position).time());
            return Ok(FoundSagas { sagas, next_cursor: Some(position.to_string()), searched_to });
        }
    }
    Ok(FoundSagas { sagas, ..FoundSagas::default() })
}

/// The sagas in a part of the archive, and those that the control state has in the same range.
fn sagas_of(part: ArchivePart, table: &Sagas) -> Result<BTreeMap<SagaId, Arc<Saga>>, Problem> {
    let ids = SagaId(part.ids.start)..SagaId(part.ids.end);
    let known = table.open().range(ids.clone()).chain(table.ended().range(ids));
    let mut sagas: BTreeMap<_, _> = known.map(|(id, saga)| (*id, Arc::clone(saga))).collect();

    // The rows that lead from keys to sagas have ids of another version.
    for ArchiveRow { id, record, .. } in part.rows {
        if id.get_version() == Some(Version::SortRand) {
            let saga = saga_from_bytes(record)
                .map_err(|error| read_problem(StoreError::Corrupt(format!("archived saga {id}: {error}"))))?;
            sagas.insert(saga.id, Arc::new(saga));
        }
    }
    Ok(sagas)
}
