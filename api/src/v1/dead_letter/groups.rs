//! Groups dead letters by target, type and cause, to show what went wrong without going through thousands of
//! them.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use hub_core::access::Scope;
use hub_core::formats::Formats;
use hub_core::id::ServiceName;
use hub_core::message::{DeadGroup, DeadGroups, DeadReason, Filter, Record};
use hub_core::port::StoreError;
use hub_core::target_reason::{self, NONE};
use hub_types::dead_letter::{DeadLetterFilter, DeadLetterGroup, DeadLetterGroups};

use crate::extract::{Caller, Params, one_of};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::message::{NAME, visible_messages};

/// Limit on the dead letters counted, which bounds the time a response takes.
const MAX_COUNTED: u32 = 10_000;
/// How many targets of a manager are read at a time.
const CONCURRENT_READS: usize = 2;

fn group_view(group: DeadGroup, shows_reasons: bool) -> DeadLetterGroup {
    let DeadGroup { target, reason, error, message_type, target_reason, count, oldest, newest, example } =
        group;
    let service: Arc<str> = target.as_str().into();

    let filter = DeadLetterFilter {
        service: Arc::clone(&service),
        reason: Arc::clone(&reason),
        error: error.clone().unwrap_or_else(|| NONE.into()),
        message_type: Arc::clone(&message_type),
        target_reason: shows_reasons.then(|| target_reason.clone().unwrap_or_else(|| NONE.to_owned())),
    };
    DeadLetterGroup {
        service,
        reason,
        error_message: error,
        message_type,
        target_reason,
        count,
        oldest,
        newest,
        example,
        filter,
    }
}

/// The conditions of a list on the cause. An empty text stands for none.
pub(super) struct CauseFilter {
    pub(super) reason: Option<DeadReason>,
    pub(super) error: Option<Arc<str>>,
    target_reason: Option<Arc<str>>,
}

impl CauseFilter {
    pub(super) fn from_params(params: &mut Params, caller: &Caller) -> Result<Self, Problem> {
        let reason = params.parsed("reason", &one_of(DeadReason::ALL.map(<&str>::from)));
        let [error, target_reason] =
            ["error", "target_reason"].map(|name| params.text(name).map(|text| exact_cause(&text)));

        if target_reason.is_some() && !may_read_reasons(caller) {
            caller.require(Scope::MessagesAdmin)?;
        }
        Ok(Self { reason, error, target_reason })
    }

    /// A reason that the caller may not read matches nothing, or the filter would give it away.
    pub(super) fn matches_target_reason(&self, caller: &Caller, record: &Record) -> bool {
        self.target_reason.as_deref().is_none_or(|wanted| {
            caller.can_read_content(record)
                && target_reason::matches(wanted, &record.whole_target_reason().unwrap_or_default())
        })
    }
}

/// An error or a target's reason as a filter names it, in the form in which the core compares it.
pub(crate) fn exact_cause(text: &str) -> Arc<str> {
    if text == NONE { "".into() } else { text.into() }
}

/// A reason may quote the content, and `messages:track` lists the messages of all services without their
/// contents.
fn may_read_reasons(caller: &Caller) -> bool {
    caller.0.has_scope(Scope::MessagesAdmin) || !caller.can_see_all()
}

/// Group dead letters
///
/// By service, reason, error, type and the target's reason without its numbers and ids, so that you see what
/// went wrong before you look at single messages. Error codes, HTTP statuses and lines of files tell groups
/// apart. Counts the newest 10,000 dead letters; may lag slightly behind writes. A manager gets the groups of
/// the services that it manages.
#[utoipa::path(
    get,
    path = "/api/v1/dead-letters/groups",
    operation_id = "groupDeadLetters",
    tag = "dead letters",
    params(("service" = Option<String>, Query, description = "For this target.")),
    responses((status = 200, description = "The groups.", body = DeadLetterGroups)),
)]
pub(super) async fn groups(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Json<DeadLetterGroups>, Problem> {
    let Filter { visible_to, managed, .. } = visible_messages(&hub, &caller).await?;
    let service = params.parsed("service", NAME);
    params.finish()?;
    let groups = read_groups(&hub, service.as_ref(), visible_to.as_ref(), managed);
    let mut found = hub.store_call(hub.deadline(), groups).await.map_err(read_problem)?;

    let shows_reasons = may_read_reasons(&caller);
    if !shows_reasons {
        let groups = found.groups.into_iter().map(|group| DeadGroup { target_reason: None, ..group });
        found = DeadGroups::new(groups.collect(), found.complete);
    }

    // A node of version 0.6 masks more, so its job for a pattern would take other groups, too.
    let has_patterns = hub.view.with(|state| state.formats >= Formats::V0_7);
    let found = if has_patterns { found.by_pattern() } else { found.by_text() };

    // The store cannot tell the caller's service from a topic of that name.
    let is_visible = |group: &DeadGroup| {
        visible_to.as_ref() != Some(&group.target)
            || caller.0.manages(&group.target)
            || caller.0.is_target(&group.target, group.example.time())
    };
    let items =
        found.groups.into_iter().filter(is_visible).map(|group| group_view(group, shows_reasons)).collect();
    Ok(Json(DeadLetterGroups { items, complete: found.complete }))
}

/// Reads each managed target by itself, so that the dead letters of other teams hide none of its own.
async fn read_groups(
    hub: &Hub,
    service: Option<&ServiceName>,
    own: Option<&ServiceName>,
    managed: Option<Vec<ServiceName>>,
) -> Result<DeadGroups, StoreError> {
    let Some(mut managed) = managed else { return hub.store.dead_groups(service, own, MAX_COUNTED).await };
    managed.retain(|target| service.is_none_or(|service| service == target));

    let reads: Vec<_> =
        managed.iter().map(|target| hub.store.dead_groups(Some(target), None, MAX_COUNTED)).collect();
    let mut parts: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
    if own.is_some() {
        let mut others = hub.store.dead_groups(service, own, MAX_COUNTED).await?;
        others.groups.retain(|group| !managed.contains(&group.target));
        parts.push(others);
    }

    let complete = parts.iter().all(|part| part.complete);
    Ok(DeadGroups::new(parts.into_iter().flat_map(|part| part.groups).collect(), complete))
}
