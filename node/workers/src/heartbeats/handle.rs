//! Accepts heartbeats: directly if this node leads `control`, otherwise through the node that does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::{Command, Reply};
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::port::{CheckReport, CheckResult, Clock, HealthPeers, HeartbeatError, Heartbeats, Replicator};
use hub_core::registry::{CheckKind, Health, Service};
use parking_lot::Mutex;
use prometheus::{IntCounterVec, register_int_counter_vec_with_registry};
use tokio::sync::Notify;

use super::table::HeartbeatTable;
use crate::StateReceiver;

/// How long one attempt to reach the leader may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff before it looks for the leader again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts heartbeats and shows them. Cheap to clone.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

/// The state that the handle and the manager share.
pub(super) struct Shared {
    node: NodeId,
    control_state: StateReceiver,
    control: Arc<dyn Replicator<Command, Reply>>,
    neighbours: Arc<dyn HealthPeers>,
    clock: Arc<dyn Clock>,
    heartbeats: IntCounterVec,
    /// Only on the leader.
    pub(super) table: Mutex<Option<HeartbeatTable>>,
    /// Notified when a heartbeat changed something that the cluster should know.
    pub(super) changed: Notify,
}

impl Handle {
    /// Creates the handle from these ports.
    ///
    /// # Errors
    /// Its metrics are registered already.
    pub fn new(ports: &super::Ports) -> Result<Self, prometheus::Error> {
        let heartbeats = register_int_counter_vec_with_registry!(
            "hub_heartbeats_total",
            "Heartbeats received by this node, by result",
            &["result"],
            ports.metrics
        )?;
        Ok(Self(Arc::new(Shared {
            node: ports.node,
            control_state: ports.control_state.clone(),
            control: Arc::clone(&ports.control),
            neighbours: Arc::clone(&ports.neighbours),
            clock: Arc::clone(&ports.clock),
            heartbeats,
            table: Mutex::new(None),
            changed: Notify::new(),
        })))
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.0
    }

    /// Accepts a heartbeat on the leader, which only remembers it.
    ///
    /// # Errors
    /// The instance is not known, its service is checked in another way, or this node does not lead.
    pub fn accept(&self, service: &ServiceName, instance: &InstanceId) -> Result<(), HeartbeatError> {
        let mut table = self.0.table.lock();
        let table = table.as_mut().ok_or(HeartbeatError::NoLeader)?;
        let found = self.0.control_state.borrow().services.get(service).cloned();
        let found = found.ok_or(HeartbeatError::Unknown)?;
        let registered = found.instances.get(instance).ok_or(HeartbeatError::Unknown)?;
        if found.health_check.kind != CheckKind::Ttl {
            return Err(HeartbeatError::NotExpected);
        }
        let now = self.0.clock.instant();
        let at = self.0.clock.now();
        if table.renew((service.clone(), instance.clone()), &found, registered, now, at) {
            self.0.changed.notify_one();
        }
        Ok(())
    }

    /// The state of a service's instances that send heartbeats. Only the leader knows when the heartbeats
    /// came.
    #[must_use]
    pub fn reports(&self, service: &Service) -> BTreeMap<InstanceId, CheckReport> {
        let leader = self.0.control.leadership().leader;
        let table = self.0.table.lock();
        let report = |id: &InstanceId| {
            let at =
                table.as_ref().and_then(|table| table.last_heartbeat(&(service.name.clone(), id.clone())));
            let last = at.map(|at| CheckResult {
                at,
                took_ms: 0,
                observed: Some(Health::Passing),
                detail: "heartbeat".into(),
            });
            CheckReport { checked_by: leader, last }
        };
        service.instances.keys().map(|id| (id.clone(), report(id))).collect()
    }

    async fn forward(
        &self,
        service: &ServiceName,
        instance: &InstanceId,
        deadline: Instant,
    ) -> Result<(), HeartbeatError> {
        loop {
            let leadership = self.0.control.leadership();
            let attempt = deadline.min(self.0.clock.instant() + ATTEMPT_TIMEOUT);
            let outcome = match leadership.leader {
                Some(leader) if leader == self.0.node => self.accept(service, instance),
                Some(leader) => self.0.neighbours.heartbeat(leader, service, instance, attempt).await,
                None => Err(HeartbeatError::NoLeader),
            };
            let again = self.0.clock.instant() + RETRY_BACKOFF;
            if outcome != Err(HeartbeatError::NoLeader) || again >= deadline {
                return outcome;
            }
            let changed = self.0.control.leadership_changed(leadership);
            let _moved_or_not = tokio::time::timeout_at(again.into(), changed).await;
        }
    }
}

#[async_trait]
impl Heartbeats for Handle {
    async fn record(
        &self,
        service: &ServiceName,
        instance: &InstanceId,
        deadline: Instant,
    ) -> Result<(), HeartbeatError> {
        let outcome = self.forward(service, instance, deadline).await;
        let result = match outcome {
            Ok(()) => "heard",
            Err(HeartbeatError::Unknown) => "unknown",
            Err(HeartbeatError::NotExpected) => "not_expected",
            Err(HeartbeatError::NoLeader) => "no_leader",
        };
        self.0.heartbeats.with_label_values(&[result]).inc();
        outcome
    }
}
