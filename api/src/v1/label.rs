//! Keeps a service from giving itself the label of another team.

use hub_core::access::Scope;
use hub_core::error::code;

use crate::extract::Caller;
use crate::hub::Hub;
use crate::problem::Problem;

/// Without the scope `admin`, the caller may set only a label that is unused, or that it has already.
pub(super) async fn authorize(
    hub: &Hub,
    caller: &Caller,
    label: Option<&str>,
    admin: Scope,
) -> Result<(), Problem> {
    let Some(label) = label.filter(|_| !caller.0.has_scope(admin)) else { return Ok(()) };

    let state = hub.read_control(true, hub.deadline()).await?;
    let manages_topics = caller.0.has_scope(Scope::TopicsManage);
    let is_own =
        state.label_holders(label).any(|name| caller.0.is_service(name) && state.topic(name).is_none());
    let rules = || state.access.0.iter().filter(|(_, rule)| rule.label.as_deref() == Some(label));
    let is_managed = state.label_holders(label).any(|name| caller.0.manages(name))
        || rules().any(|(name, _)| caller.0.manages(name));
    let is_on_rule = rules().next().is_some();
    let is_unused =
        !is_on_rule && state.label_holders(label).all(|name| manages_topics && state.topic(name).is_some());
    if is_own || is_managed || is_unused {
        return Ok(());
    }

    let detail = format!("others carry the label {label:?}: setting it needs the scope {}", admin.into_str());
    Err(Problem::new(code::SCOPE, detail).required_scope(admin))
}
