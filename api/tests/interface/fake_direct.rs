//! Pretends to deliver test messages, and counts the calls.

use std::sync::atomic::{AtomicU32, Ordering};

use async_trait::async_trait;
use hub_core::id::NodeId;
use hub_core::message::{Attempt, AttemptOutcome, Message};
use hub_core::port::{DirectAttempt, DirectDelivery};
use hub_core::registry::Service;

/// Every target answers 204.
#[derive(Default)]
pub struct FakeDirect(pub AtomicU32);

#[async_trait]
impl DirectDelivery for FakeDirect {
    async fn deliver(&self, service: &Service, message: &Message) -> Option<DirectAttempt> {
        self.0.fetch_add(1, Ordering::SeqCst);
        let attempt = Attempt {
            number: 1,
            node: NodeId(1),
            instance: service.instances.keys().next().cloned(),
            started_at: message.created_at,
            duration_ms: 3,
            outcome: AttemptOutcome::Delivered,
            http_status: Some(204),
            error_class: None,
            response: None,
        };
        Some(DirectAttempt { attempt, error: None })
    }
}
