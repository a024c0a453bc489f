//! Records what an operator does as the consumer of another service's messages.

use hub_core::id::{MessageId, ServiceName};

use crate::auth::Access;
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, write_audit_records};

/// How many messages a node records in a minute for each caller, service and action. Workers that run with an
/// operator's token would otherwise fill the store with audit records.
const MAX_PER_MINUTE: u64 = 10;

/// The messages of one call that get audit records, as those of [`ChangeRequest::audited`].
pub(super) struct ConsumerAudit<'a> {
    hub: &'a Hub,
    change: &'a ChangeRequest,
    action: &'static str,
    ids: Vec<MessageId>,
    /// The services whose quota this call exceeds.
    exceeded: Vec<ServiceName>,
}

impl<'a> ConsumerAudit<'a> {
    /// Takes each message with its target.
    pub(super) fn new<'m>(
        hub: &'a Hub,
        change: &'a ChangeRequest,
        action: &'static str,
        messages: impl IntoIterator<Item = (MessageId, &'m ServiceName)>,
    ) -> Self {
        let mut audit = Self { hub, change, action, ids: Vec::new(), exceeded: Vec::new() };
        // Without tokens, an operator cannot be told from the service.
        if matches!(hub.access, Access::Open(_)) {
            return audit;
        }

        let caller = &change.caller.0;
        let minute = hub.clock.now().as_millis() / 60_000;
        let is_audited = |(_, service): &(_, &ServiceName)| !change.is_routine(caller.is_service(service));
        for (id, service) in messages.into_iter().filter(is_audited) {
            match hub.consumer_audit.count(minute, &caller.actor(), service, action) {
                ..MAX_PER_MINUTE => audit.ids.push(id),
                MAX_PER_MINUTE => audit.exceeded.push(service.clone()),
                _ => {}
            }
        }
        audit
    }

    /// Records the work. `is_done` tells from its result whether it was done for a message.
    pub(super) async fn around<T>(
        self,
        work: impl Future<Output = Result<T, Problem>>,
        is_done: impl Fn(&T, MessageId) -> bool,
    ) -> Result<T, Problem> {
        self.write(self.ids.iter().map(|id| (".asked", id.to_string())).collect()).await;
        let result = work.await;

        if result.as_ref().err().is_none_or(Problem::had_no_effect) {
            self.ended(|id| result.as_ref().is_ok_and(|result| is_done(result, id))).await;
        }
        result
    }

    pub(super) async fn ended(self, is_done: impl Fn(MessageId) -> bool) {
        let messages = self.ids.iter().map(|id| (if is_done(*id) { "" } else { ".refused" }, id.to_string()));
        let services = self.exceeded.iter().map(|service| (".more", service.to_string()));
        let records = messages.chain(services).collect();
        self.write(records).await;
    }

    /// Takes the suffix of each action with its target.
    async fn write(&self, entries: Vec<(&str, String)>) {
        if entries.is_empty() {
            return;
        }

        let mut records = Vec::new();
        for (suffix, target) in entries {
            records.push(self.change.audit_record(
                self.hub,
                format!("{}{suffix}", self.action).into(),
                target.into(),
            ));
        }
        write_audit_records(self.hub, records).await;
    }
}
