//! Times out the waits of sagas. One task serves them all, so a waiting saga costs only its memory.

use std::time::Duration;

use hub_core::control::{Command, SagaCommand};
use hub_core::id::SagaId;
use hub_core::time::Timestamp;

use crate::driver::{Ports, retry};
use crate::markers::Markers;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Most sagas in one command.
const BATCH_SIZE: usize = 250;

/// If a wait is overdue by this much, the cluster was paused, or it or its database was down.
const OUTAGE: Duration = Duration::from_secs(5);
/// Signals that were sent in time then still wait in outboxes. They get this long to arrive.
const GRACE_AFTER_OUTAGE: Duration = Duration::from_secs(10);

/// Runs during one term of a leader.
pub(super) async fn time_out(ports: &Ports, markers: &Markers) {
    if !due_by(ports, ports.clock.now().minus(OUTAGE)).is_empty() {
        tokio::time::sleep(GRACE_AFTER_OUTAGE).await;
    }

    loop {
        let ids = due_by(ports, ports.clock.now());
        let is_full = ids.len() == BATCH_SIZE;
        if !ids.is_empty() {
            await_database(ports, markers).await;
            hub_failpoint::hit("saga_wait_due");
            let command = Command::Saga(SagaCommand::TimeOutWaits { ids });
            retry("time out the waits of sagas", || ports.propose(command.clone())).await;
        }

        if !is_full {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Signals are refused while an external database takes no writes, so no wait may time out then.
async fn await_database(ports: &Ports, markers: &Markers) {
    let started = ports.clock.instant();
    retry("record a marker before waits time out", || async { Ok(markers.record().await?) }).await;

    if ports.clock.instant().saturating_duration_since(started) >= OUTAGE {
        tokio::time::sleep(GRACE_AFTER_OUTAGE).await;
    }
}

/// The first batch of the sagas whose waits end by this time.
fn due_by(ports: &Ports, time: Timestamp) -> Vec<SagaId> {
    let state = ports.control_state.borrow();
    let due = state.sagas.waiting().take_while(|(end, _)| *end <= time);
    due.take(BATCH_SIZE).map(|(_, id)| id).collect()
}
