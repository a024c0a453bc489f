//! The checks of this node, when each is due, and what several results in a row mean. Pure: time and
//! randomness are arguments.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::control::{HealthChange, State};
use hub_core::id::{NodeId, ServiceName};
use hub_core::registry::{Health, HealthCheck, HealthTracker, checker_of};

use super::handle::InstanceKey;

/// One instance under check.
#[derive(Debug)]
struct Task {
    url: Arc<str>,
    check: HealthCheck,
    tracker: HealthTracker,
    /// The cluster's opinion, as far as this node knows.
    replicated: Health,
    /// This node's opinion, kept until the cluster knows it.
    wanted: Option<Health>,
    /// Whether a second node agrees that it is critical.
    second_opinion: SecondOpinion,
    /// Distinguishes this task from earlier ones, because an instance may change while it is being checked.
    round: u64,
}

/// The state of the second opinion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SecondOpinion {
    /// Another node must be asked before the instance is called critical.
    Needed,
    /// It is being asked.
    Requested,
    /// It agrees.
    Confirmed,
}

/// An instance that seems critical, and needs a second opinion.
#[derive(Debug)]
pub(super) struct Suspect {
    pub(super) key: InstanceKey,
    pub(super) url: Arc<str>,
    pub(super) timeout_s: u32,
    pub(super) round: u64,
}

/// A check to make now.
#[derive(Debug)]
pub(super) struct DueCheck {
    pub(super) key: InstanceKey,
    pub(super) url: Arc<str>,
    pub(super) check: HealthCheck,
    pub(super) round: u64,
}

/// When a check is due, and its round.
type QueueEntry = (Instant, InstanceKey, u64);

/// The checks of one service that are under way, and due ones that wait for them.
#[derive(Debug, Default)]
struct ServiceQueue {
    running: usize,
    waiting: VecDeque<QueueEntry>,
}

/// The checks of this node.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    tasks: HashMap<InstanceKey, Task>,
    due: BinaryHeap<Reverse<QueueEntry>>,
    queues: HashMap<ServiceName, ServiceQueue>,
    rounds: u64,
}

impl Schedule {
    /// Adds the checks that now belong to this node, and drops the others. A new or changed check starts at a
    /// random point of its interval, so that checks spread out.
    pub(super) fn assign(
        &mut self,
        state: &State,
        live: &BTreeSet<NodeId>,
        me: NodeId,
        now: Instant,
        below: impl Fn(u64) -> u64,
    ) {
        let mut mine = HashMap::with_capacity(self.tasks.len());
        for service in state.services.values().filter(|service| service.health_check.is_active()) {
            let check = service.effective_check();
            for instance in service.instances.values() {
                if checker_of(&service.name, &instance.id, live) != Some(me) {
                    continue;
                }
                let key = (service.name.clone(), instance.id.clone());
                let kept =
                    self.tasks.remove(&key).filter(|task| task.url == instance.url && task.check == check);
                let task = match kept {
                    Some(mut task) => {
                        task.sync(instance.health);
                        task
                    }
                    None => {
                        self.rounds += 1;
                        let interval = u64::from(check.interval_s.max(1)) * 1000;
                        let start = now + Duration::from_millis(below(interval));
                        self.due.push(Reverse((start, key.clone(), self.rounds)));
                        Task {
                            url: Arc::clone(&instance.url),
                            check: check.clone(),
                            tracker: HealthTracker::new(instance.health),
                            replicated: instance.health,
                            wanted: None,
                            second_opinion: SecondOpinion::Needed,
                            round: self.rounds,
                        }
                    }
                };
                mine.insert(key, task);
            }
        }
        self.tasks = mine;
        // There may be more capacity for them now.
        self.due.extend(self.queues.values_mut().flat_map(|queue| queue.waiting.drain(..)).map(Reverse));
        self.queues.retain(|_, queue| queue.running > 0);
    }

    /// Whether this instance is checked here.
    pub(super) fn is_mine(&self, key: &InstanceKey) -> bool {
        self.tasks.contains_key(key)
    }

    /// How many instances are checked here.
    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    /// When the next check is due.
    pub(super) fn next_due(&mut self) -> Option<Instant> {
        while let Some(Reverse((at, key, round))) = self.due.peek() {
            if self.tasks.get(key).is_some_and(|task| task.round == *round) {
                return Some(*at);
            }
            self.due.pop();
        }
        None
    }

    /// The next check, if it is due. [`Self::record_result`] puts it back. `left`: how many more checks may
    /// begin. The checks of one service never take more slots than they leave free. Otherwise, instances that
    /// do not answer would delay the checks of all others.
    pub(super) fn pop(&mut self, now: Instant, left: usize) -> Option<DueCheck> {
        while self.next_due()? <= now {
            let Reverse((at, key, round)) = self.due.pop()?;
            let queue = self.queues.entry(key.0.clone()).or_default();
            if queue.running >= left.max(1) {
                queue.waiting.push_back((at, key, round));
                continue;
            }
            let task = self.tasks.get(&key)?;
            queue.running += 1;
            return Some(DueCheck { url: Arc::clone(&task.url), check: task.check.clone(), key, round });
        }
        None
    }

    /// Records that a check of this service has ended. The next one that waited for it is then due.
    fn release(&mut self, service: &ServiceName) {
        let Some(queue) = self.queues.get_mut(service) else { return };
        queue.running = queue.running.saturating_sub(1);
        while let Some((at, key, round)) = queue.waiting.pop_front() {
            if self.tasks.get(&key).is_some_and(|task| task.round == round) {
                self.due.push(Reverse((at, key, round)));
                return;
            }
        }
        if queue.running == 0 {
            self.queues.remove(service);
        }
    }

    /// Counts the result of a check, and plans the next one. Returns `false` if the instance has changed, or
    /// belongs to another node, since the check began.
    pub(super) fn record_result(
        &mut self,
        key: &InstanceKey,
        round: u64,
        observed: Option<Health>,
        now: Instant,
        below: impl Fn(u64) -> u64,
    ) -> bool {
        self.release(&key.0);
        let Some(task) = self.tasks.get_mut(key).filter(|task| task.round == round) else { return false };
        if let Some(changed) = observed.and_then(|health| task.tracker.observe(health, &task.check)) {
            task.wanted = (changed != task.replicated).then_some(changed);
            task.second_opinion = SecondOpinion::Needed;
        }
        let interval = u64::from(task.check.interval_s.max(1)) * 1000;
        // Within 5 % of the interval, so that checks that begin together drift apart.
        let wait = interval - interval / 20 + below(interval / 10 + 1);
        self.due.push(Reverse((now + Duration::from_millis(wait), key.clone(), round)));
        true
    }

    /// Instances about which another node must now be asked; at most `limit`.
    pub(super) fn take_suspects(&mut self, limit: usize) -> Vec<Suspect> {
        let suspected = |task: &Task| {
            task.wanted == Some(Health::Critical) && task.second_opinion == SecondOpinion::Needed
        };
        let suspects = self.tasks.iter_mut().filter(|(_, task)| suspected(task)).take(limit);
        let suspect = |(key, task): (&InstanceKey, &mut Task)| {
            task.second_opinion = SecondOpinion::Requested;
            Suspect {
                key: key.clone(),
                url: Arc::clone(&task.url),
                timeout_s: task.check.timeout_s,
                round: task.round,
            }
        };
        suspects.map(suspect).collect()
    }

    /// Records the opinion of another node. If it does not agree, nothing changes, and the next failed check
    /// asks again.
    pub(super) fn record_opinion(&mut self, key: &InstanceKey, round: u64, agrees: bool) {
        let Some(task) = self.tasks.get_mut(key).filter(|task| task.round == round) else { return };
        if task.wanted != Some(Health::Critical) || task.second_opinion != SecondOpinion::Requested {
            return;
        }
        if agrees {
            task.second_opinion = SecondOpinion::Confirmed;
        } else {
            task.second_opinion = SecondOpinion::Needed;
            task.wanted = None;
            task.tracker.revert(task.replicated, &task.check);
        }
    }

    /// Changes that the cluster does not know yet; at most `limit`.
    pub(super) fn changes(&self, limit: usize) -> Vec<HealthChange> {
        self.tasks
            .iter()
            .filter_map(|(key, task)| {
                let agreed = |health: &Health| {
                    *health != Health::Critical || task.second_opinion == SecondOpinion::Confirmed
                };
                let health = task.wanted.filter(agreed)?;
                let (service, instance) = key.clone();
                Some(HealthChange { service, instance, url: Arc::clone(&task.url), health })
            })
            .take(limit)
            .collect()
    }

    /// Records that the cluster knows these changes.
    pub(super) fn mark_reported(&mut self, changes: &[HealthChange]) {
        for change in changes {
            let key = (change.service.clone(), change.instance.clone());
            if let Some(task) = self.tasks.get_mut(&key)
                && task.url == change.url
            {
                task.replicated = change.health;
                if task.wanted == Some(change.health) {
                    task.wanted = None;
                }
                // The instance changed back while the report was on its way.
                if task.wanted.is_none() && task.tracker.current() != task.replicated {
                    task.wanted = Some(task.tracker.current());
                    task.second_opinion = SecondOpinion::Needed;
                }
            }
        }
    }
}

impl Task {
    /// If the cluster's opinion has changed for another reason than this node's report, counts results from
    /// there.
    fn sync(&mut self, replicated: Health) {
        if self.replicated == replicated {
            return;
        }
        self.replicated = replicated;
        if self.wanted.is_none() || self.wanted == Some(replicated) {
            self.wanted = None;
            self.tracker = HealthTracker::new(replicated);
        }
    }
}
