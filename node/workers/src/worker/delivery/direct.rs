//! Delivers test messages at once, past breakers, pauses and limits.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::delivery::{Reaction, RetryPolicy, TargetAnswer, TransportError};
use hub_core::id::NodeId;
use hub_core::message::Message;
use hub_core::outlier::any_instance;
use hub_core::port::{Clock, DirectDelivery, IdSource, Tried};
use hub_core::registry::Service;
use hub_outbound::Outbound;
use hub_outbound::delivery::Delivery;

use super::attempt::row;

/// Makes single attempts, and reports the result only to the caller.
pub struct Direct {
    /// The HTTP client for targets.
    pub outbound: Outbound,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Random numbers.
    pub ids: Arc<dyn IdSource>,
    /// This node.
    pub node: NodeId,
}

#[async_trait]
impl DirectDelivery for Direct {
    async fn deliver(&self, service: &Service, message: &Message) -> Option<Tried> {
        let instance = any_instance(service, |bound| self.ids.below(bound))?;
        let now = self.clock.moment();
        let began = self.clock.instant();
        let context = message.traceparent.as_deref();
        let delivery = Delivery { message, attempt: 1, service, instance, now, context };
        let timeout = Duration::from_millis(u64::from(service.delivery.timeout_ms));
        let answer = match delivery.call(timeout) {
            Some(call) => self.outbound.call(call).await,
            None => Err(TransportError::NameNotFound),
        };
        let took = self.clock.instant().saturating_duration_since(began);
        let heard = match &answer {
            Ok(answer) => TargetAnswer::Http { status: answer.status, retry_after: None },
            Err(error) => TargetAnswer::Failed(*error),
        };
        let policy = RetryPolicy::default();
        let reaction = match &answer {
            Ok(answer) if answer.deferred => Reaction::to_deferral(&policy, 0, 0, now.time, |_| 0),
            _ => Reaction::to(&heard, &policy, 0, 0, now.time, |_| 0),
        };
        let made = (1, self.node);
        let attempt = row(made, instance.id.clone(), now.time, reaction.attempt, answer, took);
        Some(Tried { attempt, error: reaction.error })
    }
}
