//! The last results, for callers that ask.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::port::{CheckReport, CheckResult, HealthReports};
use hub_core::registry::{CheckKind, checker_of};
use parking_lot::Mutex;

use crate::StateReceiver;
use crate::heartbeats;

/// One checked instance.
pub(super) type InstanceKey = (ServiceName, InstanceId);

/// Shows which node checks what, and the last results of this node's checks. Cheap to clone.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

struct Shared {
    control_state: StateReceiver,
    heartbeats: heartbeats::Handle,
    latest: Mutex<LatestResults>,
}

#[derive(Default)]
struct LatestResults {
    live: BTreeSet<NodeId>,
    results: HashMap<InstanceKey, CheckResult>,
}

impl Handle {
    pub(super) fn new(control_state: StateReceiver, heartbeats: heartbeats::Handle) -> Self {
        Self(Arc::new(Shared { control_state, heartbeats, latest: Mutex::default() }))
    }

    pub(super) fn record(&self, key: InstanceKey, result: CheckResult) {
        self.0.latest.lock().results.insert(key, result);
    }

    /// Sets which nodes share the checks, and which checks are this node's. Other results are forgotten.
    pub(super) fn set_assignment(&self, live: &BTreeSet<NodeId>, is_mine: impl Fn(&InstanceKey) -> bool) {
        let mut latest = self.0.latest.lock();
        if latest.live != *live {
            latest.live.clone_from(live);
        }
        latest.results.retain(|key, _| is_mine(key));
    }
}

impl HealthReports for Handle {
    fn reports(&self, name: &ServiceName) -> BTreeMap<InstanceId, CheckReport> {
        let Some(service) = self.0.control_state.borrow().services.get(name).cloned() else {
            return BTreeMap::new();
        };
        match service.health_check.kind {
            CheckKind::None => return BTreeMap::new(),
            CheckKind::Ttl => return self.0.heartbeats.reports(&service),
            CheckKind::Http | CheckKind::Tcp => {}
        }
        let latest = self.0.latest.lock();
        let report = |id: &InstanceId| CheckReport {
            checked_by: checker_of(name, id, &latest.live),
            last: latest.results.get(&(name.clone(), id.clone())).cloned(),
        };
        service.instances.keys().map(|id| (id.clone(), report(id))).collect()
    }
}
