//! Delivers test messages at once, past breakers, pauses and limits.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::delivery::{AttemptResult, Deferral, RetryPolicy, Snooze, TargetResponse, TransportError};
use hub_core::id::NodeId;
use hub_core::message::Message;
use hub_core::outlier::random_instance;
use hub_core::port::{Clock, DirectAttempt, DirectDelivery, IdSource};
use hub_core::registry::Service;
use hub_outbound::delivery::Delivery;
use hub_outbound::{CallResponse, Outbound};

use super::attempt::attempt_record;

/// Makes single attempts, and reports the result only to the caller.
pub struct DirectSender {
    /// The HTTP client for targets.
    pub outbound: Outbound,
    pub clock: Arc<dyn Clock>,
    /// Random numbers.
    pub ids: Arc<dyn IdSource>,
    pub node: NodeId,
}

#[async_trait]
impl DirectDelivery for DirectSender {
    async fn deliver(&self, service: &Service, message: &Message) -> Option<DirectAttempt> {
        let instance = random_instance(service, |bound| self.ids.random_below(bound))?;
        let now = self.clock.moment();
        let began = self.clock.instant();
        let context = message.traceparent.as_deref();
        let delivery = Delivery { message, attempt: 1, snoozes: 0, service, instance, now, context };
        let timeout = Duration::from_millis(u64::from(service.delivery.timeout_ms));
        let response = match delivery.to_call(timeout) {
            Some(call) => self.outbound.call(call).await,
            None => Err(TransportError::NameNotFound),
        };
        let took = self.clock.instant().saturating_duration_since(began);
        let target_response = match &response {
            Ok(response) => TargetResponse::Http { status: response.status, retry_after: None },
            Err(error) => TargetResponse::Failed(*error),
        };
        let policy = RetryPolicy::default();
        let classified = match &response {
            Ok(CallResponse { defer: Some(value), .. }) => {
                AttemptResult::from_deferral(Deferral::parse(value), &policy, 0, 0, now.time, |_| 0)
            }
            Ok(CallResponse { snooze: Some(value), .. }) => {
                let snooze = Snooze::parse(value.as_bytes(), false);
                AttemptResult::from_snooze(snooze, &policy, 0, 0, now.time, |_| 0)
            }
            _ => AttemptResult::from_response(&target_response, &policy, 0, 0, now.time, |_| 0),
        };
        let made = (1, self.node);
        let attempt = attempt_record(made, instance.id.clone(), now.time, classified.attempt, response, took);
        Some(DirectAttempt { attempt, error: classified.error })
    }
}
