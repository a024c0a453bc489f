//! The query of a list of messages.

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Cursor, Filter, Status, check_tenant, is_ordering_key};

use crate::extract::{Caller, Params, one_of};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;

/// Scopes that allow reading messages. The last two show those of all services; [`Scope::MessagesTrack`]
/// hides their contents.
pub(crate) const READERS: [Scope; 3] = [Scope::MessagesRead, Scope::MessagesTrack, Scope::MessagesAdmin];
const DEFAULT_LIMIT: u32 = 50;
pub(crate) const MAX_LIMIT: u32 = 500;
/// The longest type or `correlation_id` of a message, in characters.
const MAX_LABEL_LEN: usize = 255;
/// The format of a parameter that names a service.
pub(crate) const NAME: &str = "a service's name";

/// A parsed query.
#[derive(Debug)]
pub(crate) struct ListQuery {
    /// Conditions.
    pub(crate) filter: Filter,
    /// Where the page starts.
    pub(crate) after: Option<Cursor>,
    /// Size of the page.
    pub(crate) limit: u32,
}

impl ListQuery {
    /// The target of a query for the messages of an ordering key. Only its history can be filtered further.
    pub(super) fn key_target(&self, key: &str, history: bool) -> Result<&ServiceName, Problem> {
        let invalid =
            |detail| Problem::new(code::BAD_REQUEST, format!("in the query: `ordering_key` {detail}"));
        if !is_ordering_key(key) {
            return Err(invalid("must be 1 to 128 characters, none of them a control character"));
        }

        let has_others = Filter { target: None, visible_to: None, managed: None, ..self.filter.clone() }
            != Filter::default();
        if has_others && !history {
            return Err(invalid("allows other filters only with `history`"));
        }
        self.filter.target.as_ref().ok_or_else(|| invalid("needs `target_service`"))
    }
}

/// Reads the query of a list. `target` is the name of the parameter for the target; dead letters have no
/// `status`.
pub(crate) async fn list_query(
    hub: &Hub,
    mut params: Params,
    caller: &Caller,
    target: &str,
    status: Option<Status>,
) -> Result<ListQuery, Problem> {
    let visible = visible_messages(hub, caller).await?;
    let filter = Filter {
        status: match status {
            Some(only) => Some(only),
            None => params.parsed("status", &one_of(Status::ALL.map(<&str>::from))),
        },
        target: params.parsed(target, NAME),
        sender: params.parsed("sender_service", NAME),
        message_type: label(&mut params, "message_type"),
        tenant: tenant(&mut params),
        correlation_id: label(&mut params, "correlation_id"),
        created_after: params.time("created_after"),
        created_before: params.time("created_before"),
        ..visible
    };
    let after = params.parsed::<MessageId>("cursor", "the `next_cursor` of the previous page").map(Cursor);
    let limit = params.number("limit", 1, MAX_LIMIT).unwrap_or(DEFAULT_LIMIT);
    params.finish()?;
    Ok(ListQuery { filter, after, limit })
}

/// The filter for all messages that the caller may list.
pub(crate) async fn visible_messages(hub: &Hub, caller: &Caller) -> Result<Filter, Problem> {
    caller.reach(&READERS)?;
    if caller.can_see_all() {
        return Ok(Filter::default());
    }

    let visible_to = caller.0.service.clone().filter(|_| caller.0.has_scope(Scope::MessagesRead));
    if caller.is_manager() {
        let managed = caller.managed_services(hub).await.map_err(read_problem)?;
        return Ok(Filter { visible_to, managed: Some(managed), ..Filter::default() });
    }

    let nobody = || {
        let detail = "the token speaks for no service, so it needs the scope messages:admin";
        Problem::new(code::FOREIGN_SERVICE, detail).required_scope(Scope::MessagesAdmin)
    };
    Ok(Filter { visible_to: Some(visible_to.ok_or_else(nobody)?), ..Filter::default() })
}

fn tenant(params: &mut Params) -> Option<std::sync::Arc<str>> {
    let tenant = params.text("tenant")?;
    if let Err(detail) = check_tenant(&tenant) {
        params.invalid(format!("`tenant` {detail}"));
    }
    Some(tenant.into())
}

/// Takes a type or a correlation id.
pub(crate) fn label(params: &mut Params, name: &str) -> Option<std::sync::Arc<str>> {
    let text = params.text(name)?;
    if text.chars().count() > MAX_LABEL_LEN {
        params.invalid(format!("`{name}` is longer than any"));
        return None;
    }
    Some(text.into())
}
