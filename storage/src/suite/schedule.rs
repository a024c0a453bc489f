//! Cases for messages that are scheduled for later.

use std::time::Duration;

use hub_core::backlog::BacklogSize;
use hub_core::message::{NewMessage, Priority};

use super::fixtures::service;
use super::{CaseResult, Harness, ensure_eq};

const MINUTE: Duration = Duration::from_secs(60);

pub(super) async fn counts_scheduled_messages_until_they_are_due(harness: &Harness) -> CaseResult {
    let target = service("a")?;
    harness.send_one("a").await?;
    ensure_eq!(harness.store.scheduled(&target).await?, BacklogSize::default(), "a message that is due");
    for (number, to, priority, minutes) in [(2, "a", 0, 1), (3, "a", 9, 3), (4, "b", 4, 3)] {
        let deliver_at = Some(harness.now().plus(MINUTE * minutes));
        let priority = Priority::new(priority).unwrap_or_default();
        harness.accept(NewMessage { deliver_at, priority, ..harness.message(number, "sender", to)? }).await?;
    }
    // {"number":2}
    ensure_eq!(harness.store.scheduled(&target).await?, BacklogSize { count: 2, bytes: 24 }, "at first");
    harness.advance(MINUTE * 2).await?;
    ensure_eq!(
        harness.store.scheduled(&target).await?,
        BacklogSize { count: 1, bytes: 12 },
        "once one is due"
    );
    Ok(())
}
