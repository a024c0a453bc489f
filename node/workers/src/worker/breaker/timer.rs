//! Changes caused by time: the leader of the control group reports which breakers are due. Idle breakers cost nothing.

use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;

/// Maximum breakers in one command.
const MAX_BATCH_SIZE: usize = 1_000;

/// The breakers that are due, each at its epoch, and when the next one will be.
pub(super) fn due(state: &State, now: Timestamp) -> (Vec<(ServiceName, u64)>, Option<Timestamp>) {
    let mut due = Vec::new();
    let mut next = None::<Timestamp>;
    for (service, record) in &state.breakers {
        let Some(at) = record.due_at() else { continue };
        if at > now {
            next = Some(next.map_or(at, |first| first.min(at)));
        } else if due.len() < MAX_BATCH_SIZE {
            due.push((service.clone(), record.epoch));
        }
    }
    (due, next)
}
