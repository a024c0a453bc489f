//! Refuses the messages that the store would accept, although there is no room for their copies, or for more
//! dead letters of their target.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::control::State;
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::message::NewMessage;
use hub_core::port::AcceptRefusal;
use hub_types::command;

use super::Admission;
use crate::port_errors::read_problem;
use crate::problem::Problem;

/// The cure needs an operator, so a sender need not ask again soon.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// For each subscriber that a request has asked about: the refusal, if its backlog is full.
pub(super) type SubscriberBacklogs = BTreeMap<ServiceName, Option<AcceptRefusal>>;

impl Admission<'_> {
    /// The refusal of a publication for which a strict subscriber has no room. Once it is accepted, its copy
    /// needs none.
    pub(super) async fn full_strict_subscriber(
        &self,
        message: &NewMessage,
        state: &State,
        backlogs: &mut SubscriberBacklogs,
    ) -> Result<Option<Problem>, Problem> {
        for subscriber in state.strict_subscribers(message) {
            if let Some(refusal) = self.backlog_refusal(subscriber, message, backlogs).await? {
                return Ok(Some(refusal.into()));
            }
        }
        Ok(None)
    }

    /// The refusal of a message that would add to the dead letters of a service which has too many. A
    /// publication is refused only if its copy would become one at once: otherwise, a subscriber that rejects
    /// a few copies would stop the topic for all others.
    pub(super) async fn full_dead_letters(
        &self,
        message: &NewMessage,
        state: &State,
        backlogs: &mut SubscriberBacklogs,
    ) -> Result<Option<Problem>, Problem> {
        let status = self.hub.dead_letter_limit.status();
        let excessive = &status.load.excessive;
        if excessive.is_empty() {
            return Ok(None);
        }

        let target = &message.target;
        if excessive.get(target) == Some(&true) {
            return Ok(Some(dead_letters_full(
                target,
                &format!("messages for {target} still become dead letters"),
            )));
        }
        for subscriber in state.subscribers_where(message, |service| excessive.contains_key(&service.name)) {
            if state.denies_copy(message, subscriber) {
                let cause = format!("the access rule of the subscriber {subscriber} denies its copy");
                return Ok(Some(dead_letters_full(subscriber, &cause)));
            }
            if status.overdue.contains(subscriber)
                || self.backlog_refusal(subscriber, message, backlogs).await?.is_some()
            {
                let cause = format!("the backlog of the subscriber {subscriber} is full");
                return Ok(Some(dead_letters_full(subscriber, &cause)));
            }
        }
        Ok(None)
    }

    async fn backlog_refusal(
        &self,
        subscriber: &ServiceName,
        message: &NewMessage,
        backlogs: &mut SubscriberBacklogs,
    ) -> Result<Option<AcceptRefusal>, Problem> {
        if let Some(known) = backlogs.get(subscriber) {
            return Ok(known.clone());
        }
        let refusal = self.hub.consumer_queue.backlog_refusal(subscriber, message.bytes(), self.deadline);
        let refusal = self.hub.store_call(self.deadline, refusal).await.map_err(read_problem)?;
        backlogs.insert(subscriber.clone(), refusal.clone());
        Ok(refusal)
    }
}

fn dead_letters_full(service: &ServiceName, cause: &str) -> Problem {
    let list = command::dead_letters_list(service);
    let detail = format!(
        "dead letters have reached messages.dead_letter_bytes, and {cause}: repair {service}, then replay or \
         discard its dead letters (`{list}`), or raise the limit"
    );
    Problem::new(code::DEAD_LETTERS_FULL, detail).retry_after(RETRY_AFTER)
}
