//! Applies the access rules to calls that have no message of their own. For messages, admission does that.

use hub_core::access::{AccessRules, Denial, ENLIST_TYPE, Scope};
use hub_core::error::{FieldError, code};
use hub_core::transaction::Participant;

use crate::extract::Caller;
use crate::hub::Hub;
use crate::problem::Problem;

/// Fails if `find` returns a denial that is enforced. Asks the cluster before it refuses: the rule may just
/// have changed.
pub(crate) async fn require_access(
    hub: &Hub,
    find: impl Fn(&AccessRules) -> Option<Denial>,
) -> Result<(), Problem> {
    let mut denial = hub.view.with(|state| find(&state.access));
    if denial.as_ref().is_some_and(Denial::is_enforced) {
        denial = find(&hub.read_control(true, hub.deadline()).await?.access);
    }

    Ok(hub.stats.enforce(denial)?)
}

/// Reports the participants that the caller may not enlist. A service may always enlist itself.
pub(crate) async fn check_enlisting(
    hub: &Hub,
    caller: &Caller,
    participants: &[(usize, Participant)],
    errors: &mut Vec<FieldError>,
) -> Result<(), Problem> {
    for (index, Participant { service: target, .. }) in participants {
        let allowed = match &caller.0.service {
            Some(own) if own == target => Ok(()),
            Some(own) => require_access(hub, |rules| rules.send_denial(own, target, ENLIST_TYPE)).await,
            // It could send as any service that the rule lists.
            None if caller.0.has_scope(Scope::MessagesAdmin) => Ok(()),
            None if hub.view.with(|state| state.access.limits_senders(target)) => {
                let detail = format!("{target} has an access rule, and the token speaks for no service");
                Err(Problem::new(code::ACCESS_DENIED, detail))
            }
            None => Ok(()),
        };

        if let Err(problem) = allowed {
            errors.extend(problem.into_fields(&format!("/participants/{index}"))?);
        }
    }
    Ok(())
}
