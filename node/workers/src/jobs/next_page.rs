//! Chooses the next page of a job: as many messages as it can handle in about a second, and as fit into the
//! backlogs.
//!
//! A job reads the messages of all targets with one cursor. A target without capacity is deferred: it gets a
//! cursor of its own, and the others go on without it.
//!
//! A job that cancels makes several passes, because it cannot cancel a message during an attempt.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::backlog::BacklogSize;
use hub_core::id::{MessageId, ServiceName};
use hub_core::job::{Action, DeferredTargets, Job, JobCursor, JobItem, JobList, JobSpec};
use hub_core::job_scan::ScanPage;
use hub_core::message::{Message, Status};
use hub_core::port::{Consistency, StoreError};

use super::Ports;
use super::budget::BacklogBudget;
use super::job::MAX_PAGE_SIZE;
use super::key_order::{KeyOrder, KeyedList};

/// Minimum messages to read at once.
const MIN_READ_SIZE: u32 = 100;

/// How many batches without a match are read before the job reports its position.
const MAX_EMPTY_READS: usize = 20;
/// A job that cancels ends after this many passes in a row without a match. One pass misses a message whose
/// attempt ends between the reads of two states.
const EMPTY_PASSES: u8 = 2;
/// How long a count of scheduled messages is reused, because counting reads all of them.
const SCHEDULED_TTL: Duration = Duration::from_secs(5);

/// An ordering key with its target.
type TargetKey = (ServiceName, Arc<str>);

fn target_key(message: &Message) -> Option<TargetKey> {
    Some((message.target.clone(), message.ordering_key.clone()?))
}

/// The next page, and what follows.
pub(super) struct NextPage {
    pub(super) items: Vec<JobItem>,
    pub(super) cursor: Option<JobCursor>,
    pub(super) deferred: DeferredTargets,
    /// A target without capacity or with running attempts, if nothing else is left to do.
    pub(super) waits_for: Option<ServiceName>,
}

/// Reads the pages of one job.
pub(super) struct PageReader<'a> {
    ports: &'a Ports,
    /// The scheduled messages of targets, and until when that count is used.
    scheduled: HashMap<ServiceName, (BacklogSize, Instant)>,
    /// How many passes have begun since the last match.
    passes_since_match: u8,
    /// The keys of the messages in the last page.
    keys: HashMap<MessageId, Option<TargetKey>>,
    /// Read when a cursor first needs it.
    key_order: Option<KeyOrder>,
}

/// A page that is being filled.
struct PageBuilder<'a> {
    job: &'a Job,
    capacity: usize,
    items: Vec<JobItem>,
    deferred: DeferredTargets,
    /// The budgets that the page has left in the backlogs.
    budgets: HashMap<ServiceName, BacklogBudget>,
    /// How long the targets' messages have been waiting, if the store may refuse the job's messages for that.
    waits: Vec<(ServiceName, Duration)>,
    /// The targets that had no capacity, or running attempts.
    blocked: BTreeSet<ServiceName>,
    /// Whether a cursor can go on without waiting for capacity.
    has_more: bool,
}

impl<'a> PageReader<'a> {
    pub(super) fn new(ports: &'a Ports) -> Self {
        Self {
            ports,
            scheduled: HashMap::new(),
            passes_since_match: 0,
            keys: HashMap::new(),
            key_order: None,
        }
    }

    /// Splits the job's current page into sequences that may run in parallel. Messages that join or leave the
    /// same key share one.
    pub(super) async fn sequences(&mut self, job: &Job) -> Result<Vec<Vec<JobItem>>, StoreError> {
        let is_ordered = job.spec.action.fills_backlog() || job.spec.action == Action::Cancel;
        if is_ordered {
            self.read_missing_keys(job).await?;
        }

        let mut sequences = Vec::new();
        let mut by_key: HashMap<TargetKey, Vec<JobItem>> = HashMap::new();
        for item in job.page.iter().copied() {
            match self.keys.get(&item.id).filter(|_| is_ordered).cloned().flatten() {
                Some(key) => by_key.entry(key).or_default().push(item),
                None => sequences.push(vec![item]),
            }
        }

        Ok(by_key.into_values().chain(sequences).collect())
    }

    /// Asks the store if an earlier leader has read the page.
    async fn read_missing_keys(&mut self, job: &Job) -> Result<(), StoreError> {
        let ids: Vec<_> =
            job.page.iter().map(|item| item.id).filter(|id| !self.keys.contains_key(id)).collect();
        if ids.is_empty() {
            return Ok(());
        }

        let records = self.ports.store.get_many(&ids, Consistency::Stale, self.ports.deadline()).await;
        for (id, record) in ids.into_iter().zip(records) {
            let key = match record {
                // The work on it reports that.
                Err(StoreError::Corrupt(_)) => None,
                found => found?.and_then(|record| target_key(&record.message)),
            };
            self.keys.insert(id, key);
        }
        Ok(())
    }

    /// Reads the page that follows the job's current one.
    pub(super) async fn read(&mut self, job: &Job) -> Result<NextPage, StoreError> {
        let now = self.ports.clock.instant();
        self.keys.clear();
        self.scheduled.retain(|_, (_, until)| *until > now);
        let mut builder = PageBuilder {
            job,
            capacity: job.spec.per_second.min(MAX_PAGE_SIZE) as usize,
            items: Vec::new(),
            deferred: job.deferred.clone(),
            budgets: HashMap::new(),
            waits: if job.spec.action == Action::Resend {
                self.ports.store.head_wait_times().await?
            } else {
                Vec::new()
            },
            blocked: BTreeSet::new(),
            has_more: false,
        };
        // A cursor that has reached its end is not read again: messages that the job sent again may still
        // match the spec.
        let own = job.deferred.iter().filter_map(|(target, cursor)| Some((Some(target), (*cursor)?)));
        let mut cursors: Vec<_> = own.chain(job.cursor.map(|cursor| (None, cursor))).collect();
        // Each cursor in turn fills the page first.
        let first =
            job.sequence.checked_rem(cursors.len() as u64).and_then(|first| usize::try_from(first).ok());
        cursors.rotate_left(first.unwrap_or(0));
        let mut common = job.cursor;
        for (target, cursor) in cursors {
            if builder.items.len() >= builder.capacity {
                break;
            }
            match target {
                None => common = self.read_from(cursor, None, &mut builder).await?,
                Some(target) if self.budget(target, &mut builder).await?.is_exhausted() => {
                    builder.blocked.insert(target.clone());
                }
                Some(target) => {
                    let next = self.read_from(cursor, Some(target), &mut builder).await?;
                    builder.deferred.insert(target.clone(), next);
                }
            }
        }
        // Each pass would find a message again that the store refuses for good.
        if job.spec.action == Action::Cancel && job.counts.failed == 0 {
            if !builder.items.is_empty() || !builder.blocked.is_empty() {
                self.passes_since_match = 0;
            }
            if common.is_none() && self.passes_since_match < EMPTY_PASSES {
                self.passes_since_match += 1;
                common = Some(JobCursor::default());
            }
        }
        let waits_for = builder.blocked.pop_first().filter(|_| builder.items.is_empty() && !builder.has_more);
        Ok(NextPage { items: builder.items, cursor: common, deferred: builder.deferred, waits_for })
    }

    /// Adds messages from `cursor` on: those of one deferred `target`, or else those of all targets that are
    /// not deferred. Returns where to continue; `None` at the end.
    async fn read_from(
        &mut self,
        mut cursor: JobCursor,
        target: Option<&ServiceName>,
        builder: &mut PageBuilder<'_>,
    ) -> Result<Option<JobCursor>, StoreError> {
        let mut spec = builder.job.spec.clone();
        spec.selector.target = target.cloned().or(spec.selector.target);
        let may_defer = spec.selector.target.is_none();
        let limit = spec.per_second.clamp(MIN_READ_SIZE, MAX_PAGE_SIZE);
        let items_before = builder.items.len();
        for _ in 0..MAX_EMPTY_READS {
            let found = self.scan(builder.job, &spec, cursor, limit).await?;
            for record in &found.records {
                let message = &record.message;
                if record.status == Status::Delivering {
                    builder.blocked.insert(message.target.clone());
                } else if target.is_some() || !builder.deferred.contains_key(&message.target) {
                    if builder.items.len() >= builder.capacity {
                        return Ok(Some(cursor));
                    }
                    // A dead head is part of its backlog already.
                    if record.is_dead_head() || self.reserve(message, builder).await? {
                        self.keys.insert(message.id, target_key(message));
                        builder.items.push(JobItem::new(&spec, record));
                    } else {
                        builder.blocked.insert(spec.destination(message).clone());
                        if !may_defer {
                            return Ok(Some(cursor));
                        }
                        builder.deferred.insert(message.target.clone(), Some(cursor));
                    }
                }
                cursor.after = Some(message.id);
            }
            for id in found.sagas.iter().map(|saga| MessageId(saga.0)) {
                if builder.items.len() >= builder.capacity {
                    return Ok(Some(cursor));
                }
                builder.items.push(JobItem { id, at: id.time() });
                cursor.after = Some(id);
            }
            let Some(next) = found.next else { return Ok(None) };
            cursor = next;
            if builder.items.len() > items_before {
                break;
            }
        }
        builder.has_more = true;
        Ok(Some(cursor))
    }

    /// Reads the next part of the job's messages, which `spec` may narrow to one target.
    async fn scan(
        &mut self,
        job: &Job,
        spec: &JobSpec,
        cursor: JobCursor,
        limit: u32,
    ) -> Result<ScanPage, StoreError> {
        let ports = self.ports;
        if cursor.list != JobList::Keyed {
            return ports.scan(spec, cursor, limit).await;
        }

        let state = ports.state.borrow().clone();
        let deadline = || ports.deadline();
        let list = KeyedList { store: &*ports.store, state: &state, spec: &job.spec, deadline: &deadline };

        let order = match &mut self.key_order {
            Some(order) => order,
            unread => unread.insert(KeyOrder::read(list).await?),
        };
        order.scan(KeyedList { spec, ..list }, cursor.after, limit).await
    }

    /// Reserves space for a message; `false` if its target has none.
    async fn reserve(
        &mut self,
        message: &Message,
        builder: &mut PageBuilder<'_>,
    ) -> Result<bool, StoreError> {
        let action = builder.job.spec.action;
        if !action.fills_backlog() {
            return Ok(true);
        }
        let bytes = (message.content.len() + message.metadata.as_deref().map_or(0, str::len)) as u64;
        let destination = builder.job.spec.destination(message).clone();
        let mut budget = self.budget(&destination, builder).await?;
        // The store applies its limits to new messages, and one that it refuses would hold up the whole page.
        let waited =
            builder.waits.iter().find(|(target, _)| *target == message.target).map(|(_, waited)| *waited);
        let is_rejected = action == Action::Resend && budget.store_would_reject(bytes, waited);
        let is_taken = !is_rejected && budget.try_reserve(bytes);
        builder.budgets.insert(destination, budget);
        Ok(is_taken)
    }

    async fn budget(
        &mut self,
        target: &ServiceName,
        builder: &mut PageBuilder<'_>,
    ) -> Result<BacklogBudget, StoreError> {
        if let Some(budget) = builder.budgets.get(target) {
            return Ok(*budget);
        }
        let backlog = self.ports.store.backlog(target).await?;
        let scheduled = match self.scheduled.get(target) {
            Some((scheduled, _)) => *scheduled,
            None => {
                let scheduled = self.ports.store.scheduled(target).await?;
                self.scheduled
                    .insert(target.clone(), (scheduled, self.ports.clock.instant() + SCHEDULED_TTL));
                scheduled
            }
        };
        let budget = BacklogBudget::new(&backlog, scheduled, self.ports.limits_with(scheduled));
        builder.budgets.insert(target.clone(), budget);
        Ok(budget)
    }
}
