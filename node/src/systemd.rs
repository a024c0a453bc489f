//! Reports the state of the node to the service manager that started this process, with systemd's
//! notification protocol (`Type=notify`). Without `NOTIFY_SOCKET`, nothing is sent.

use std::time::Duration;

use sd_notify::NotifyState;
use tracing::warn;

/// The time that a stopping node needs after its drain limit to close its files.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The node has not started yet; `reason` says what it waits for.
pub(crate) fn notify_waiting(reason: &str) {
    send(&[NotifyState::Status(&one_line(reason))]);
}

/// The node answers requests.
pub(crate) fn notify_ready(status: &str) {
    send(&[NotifyState::Ready, NotifyState::Status(&one_line(status))]);
}

/// The node is stopping, which may take as long as `limit`: the service manager must not kill it earlier.
pub(crate) fn notify_stopping(limit: Duration) {
    let most = u32::try_from((limit + CLOSE_TIMEOUT).as_micros()).unwrap_or(u32::MAX);
    send(&[NotifyState::Stopping, NotifyState::ExtendTimeoutUsec(most), NotifyState::Status("stopping")]);
}

fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        warn!(%error, "the service manager cannot be notified");
    }
}

/// Each line of a notification is a separate message, and a status may quote another node.
fn one_line(text: &str) -> String {
    text.replace(['\n', '\r'], " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_cannot_carry_another_message() {
        assert_eq!(one_line("waiting\nREADY=1\r"), "waiting READY=1 ");
    }
}
