//! Keeps a node from serving while its cluster writes older formats than [`Formats::OLDEST_SERVED`]. Workers
//! and stores rely on this: they write what that version can read, without asking.
//!
//! Until the gate opens, the node's workers do not run, it writes nothing to the log of the messages, and it
//! is not ready. It still votes and replicates, so that the cluster can [raise](crate::watchers::raise) its
//! formats, or remove a member that is in the way.

use hub_core::control::State;
use hub_core::formats::Formats;
use hub_core::id::NodeId;
use hub_core::port::{Check, CheckStatus};
use hub_node_workers::lifecycle::{
    OnCancel, OnError, ShutdownTokens, Stage, TaskError, TaskKind, Tasks, Worker,
};
use tokio::sync::watch;

const TASK: TaskKind =
    TaskKind { name: "serving", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

/// Opens once, and stays open, because formats are never taken back. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ServingGate {
    tasks: Tasks,
    is_open: watch::Sender<bool>,
}

impl ServingGate {
    /// A closed gate.
    pub(crate) fn new(tasks: Tasks) -> Self {
        Self { tasks, is_open: watch::Sender::new(false) }
    }

    /// Opens the gate as soon as this state has formats to serve with.
    pub(crate) fn follow(&self, mut state: watch::Receiver<State>) {
        let is_open = self.is_open.clone();
        self.tasks.spawn_once(TASK, |_| async move {
            // The channel closes only if the control group has failed, and that stops the node.
            if state.wait_for(State::has_served_formats).await.is_ok() {
                is_open.send_replace(true);
            }
            Ok(())
        });
    }

    /// Whether the gate is open, and notification when it opens.
    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.is_open.subscribe()
    }

    /// Waits until the gate is open.
    pub(crate) async fn opened(&self) {
        let mut is_open = self.subscribe();
        // The channel stays open, because `self` has a sender.
        let _open = is_open.wait_for(|is_open| *is_open).await;
    }

    /// Like [`Tasks::spawn_once`], but the task runs only once the gate is open.
    pub(crate) fn spawn_once<F>(
        &self,
        kind: TaskKind,
        task: impl FnOnce(ShutdownTokens) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), TaskError>> + Send + 'static,
    {
        let gate = self.clone();
        self.tasks.spawn_once(kind, |tokens| async move {
            match tokens.soft.run_until_cancelled(gate.opened()).await {
                Some(()) => task(tokens).await,
                None => Ok(()),
            }
        });
    }

    /// Like [`Tasks::spawn_worker`], but the worker runs only once the gate is open.
    pub(crate) fn spawn_worker(&self, kind: TaskKind, worker: impl Worker) {
        self.spawn_once(kind, |tokens| async move {
            worker.run(tokens).await;
            Ok(())
        });
    }

    /// The check that keeps the node `me` out of traffic; `None` once the gate is open.
    pub(crate) fn check(&self, state: &watch::Receiver<State>, me: NodeId) -> Option<Check> {
        let is_open = *self.is_open.borrow();
        (!is_open).then(|| Check {
            name: Check::FORMATS,
            status: CheckStatus::Failing,
            detail: describe_wait(&state.borrow(), me),
        })
    }
}

/// Says which members keep the cluster from raising its formats. The node `me` is not one of them, even if
/// the cluster has not recorded its new version yet.
fn describe_wait(state: &State, me: NodeId) -> String {
    let too_old: Vec<String> = state
        .too_old_for(Formats::OLDEST_SERVED)
        .filter(|member| member.id != me)
        .map(|member| format!("{} ({})", member.id, member.version))
        .collect();

    let written = state.formats.min_version();
    if too_old.is_empty() {
        return format!(
            "the cluster is raising the formats of {written}, which needs a majority of its nodes"
        );
    }
    format!(
        "the cluster still writes the formats of {written}; upgrade these nodes to {} or newer, or remove them \
         with `message-hub cluster remove`: {}",
        Formats::OLDEST_SERVED.min_version(),
        too_old.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use hub_core::control::Member;
    use hub_core::port::Clock as _;
    use hub_core::time::Timestamp;
    use hub_node_workers::clock::HubClock;
    use prometheus::Registry;
    use tokio::sync::oneshot;

    use super::*;

    const WORK: TaskKind = TaskKind { name: "work", stage: Stage::Work, on_cancel: OnCancel::Finish, ..TASK };
    const TIMEOUT: Duration = Duration::from_secs(60);

    /// A cluster that writes these formats, and whose members have recorded these versions.
    fn cluster(formats: Formats, versions: &[&str]) -> State {
        let member = |(id, version): (u64, &&str)| Member {
            id: NodeId(id),
            incarnation: id.into(),
            raft_addr: "hub:8300".into(),
            rest_url: "http://hub:8200".into(),
            version: (*version).into(),
            draining: false,
            joined_at: Timestamp::EPOCH,
        };
        let members = (1..).zip(versions).map(member).map(|member| (member.id, member)).collect();
        State { formats, members, ..State::default() }
    }

    /// A gate that follows a cluster with the formats of 0.5, and a task behind it that reports when it runs.
    fn closed_gate() -> (ServingGate, watch::Sender<State>, oneshot::Receiver<()>) {
        let gate = ServingGate::new(Tasks::new(Arc::new(HubClock::default()), &Registry::new()).unwrap());
        let state = watch::Sender::new(cluster(Formats::V0_5, &["0.7.0"]));
        gate.follow(state.subscribe());

        let (report, has_run) = oneshot::channel();
        gate.spawn_once(WORK, |_| async move { report.send(()).map_err(|()| "nobody listens".into()) });
        (gate, state, has_run)
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_runs_only_once_the_formats_are_raised() {
        let (gate, state, mut has_run) = closed_gate();
        assert!(tokio::time::timeout(TIMEOUT, &mut has_run).await.is_err());
        assert!(gate.check(&state.subscribe(), NodeId(1)).is_some());

        state.send_modify(|state| state.formats = Formats::V0_6);

        assert_eq!(tokio::time::timeout(TIMEOUT, has_run).await, Ok(Ok(())));
        assert_eq!(gate.check(&state.subscribe(), NodeId(1)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_stops_without_running_the_workers_that_wait() {
        let (gate, _state, has_run) = closed_gate();

        let stopped = gate.tasks.stop(Stage::Work, HubClock::default().instant() + TIMEOUT).await;

        assert_eq!(stopped, Ok(()));
        assert!(has_run.await.is_err());
    }

    #[test]
    fn the_check_names_the_other_members_that_are_too_old() {
        let detail = describe_wait(&cluster(Formats::V0_3, &["0.3.0", "0.6.0", "0.5.0"]), NodeId(1));

        assert!(detail.contains("to 0.6.0 or newer") && detail.ends_with("`: 3 (0.5.0)"), "{detail}");
    }
}
