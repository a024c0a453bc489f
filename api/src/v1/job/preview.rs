//! Counts the messages that an order would take, and shows the newest.

use std::time::Duration;

use axum::response::Response;
use hub_core::job::{Order, Place, find};
use hub_core::message::Record;

use super::JobPreview;
use crate::extract::Caller;
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::message::{preview_answer, read_fault};

/// Counting stops at this number.
const COUNTED: u64 = 10_000;
/// Maximum number of messages shown.
const SHOWN: usize = 10;
/// Maximum number of messages in one read of the store.
const AT_ONCE: u32 = 500;
/// How long to count. Rare matches among very many messages take longer.
const PATIENCE: Duration = Duration::from_secs(8);

pub(super) async fn preview(hub: &Hub, caller: &Caller, order: &Order) -> Result<Response, Problem> {
    let deadline = hub.long_deadline();
    let enough = hub.clock.instant() + PATIENCE;
    let mut matched = 0_u64;
    let mut newest = Vec::<Record>::new();
    let mut place = Some(Place::default());
    while let Some(at) = place {
        if matched > COUNTED || hub.clock.instant() >= enough {
            break;
        }
        let found = find(&*hub.store, order, at, AT_ONCE, deadline);
        let found = hub.store_call(deadline, found).await.map_err(read_fault)?;
        matched = matched.saturating_add(found.records.len() as u64);
        newest.extend(found.records.into_iter().take(SHOWN));
        newest.sort_unstable_by_key(|record| std::cmp::Reverse(record.message.id));
        newest.truncate(SHOWN);
        place = found.next;
    }
    let more = place.is_some() || matched > COUNTED;
    preview_answer(caller, &newest, |newest| JobPreview { matched: matched.min(COUNTED), more, newest })
}
