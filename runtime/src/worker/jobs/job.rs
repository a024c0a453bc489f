//! Works on one job during one term: counts its messages, then notes a page, works on it, and reports the result together with
//! the next page.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::control::{Command, JobCommand};
use hub_core::id::{MessageId, RequestId, ServiceName};
use hub_core::job::{Item, Job, JobId, Place, Tally, Turn, find};
use hub_core::message::Record;
use hub_core::port::{Consistency, StoreError, Submitted};
use uuid::Uuid;

use super::Ports;
use super::page::{Pace, Page};
use super::room::Room;

/// How long after a page was noted its messages may be worked on. Most pages take a second.
const LEASE: Duration = Duration::from_secs(3);
/// How long a new leader leaves a page alone that an earlier one has noted: longer than [`LEASE`].
const GRACE: Duration = Duration::from_secs(4);
/// Time limit for reads of the store, and for a report to the cluster.
const CALL: Duration = Duration::from_secs(10);
/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(500);
/// How often to check whether a backlog has room again.
const LOOK: Duration = Duration::from_millis(500);
/// Maximum messages in a page. The log contains their ids.
const PAGE: u32 = 1_000;
/// Minimum messages to read at once.
const READ: u32 = 100;
/// How many parts without a match are read before the job reports its position.
const PARTS: usize = 20;

/// Works on a job until it has ended.
pub(super) struct Worker<'a> {
    ports: &'a Ports,
    term: u64,
    id: JobId,
    per_second: u32,
}

/// The next page, and what follows.
struct Next {
    items: Vec<Item>,
    place: Option<Place>,
    waits_for: Option<ServiceName>,
}

/// This worker's knowledge of the noted page.
#[derive(Clone, Copy)]
struct Noted {
    /// When the worker noted it; `None` if an earlier leader did.
    at: Option<Instant>,
    is_doubtful: bool,
}

impl<'a> Worker<'a> {
    pub(super) fn new(ports: &'a Ports, term: u64, job: &Job) -> Self {
        Self { ports, term, id: job.id, per_second: job.order.per_second }
    }

    pub(super) async fn run(&self) {
        while self.job().is_some()
            && let Err(error) = self.catch_up().await
        {
            tracing::debug!(job = %self.id, %error, "a job cannot go on yet");
            tokio::time::sleep(PAUSE).await;
        }
        let mut noted = Noted { at: None, is_doubtful: true };
        let mut pace = Pace::new(self.per_second, self.ports.clock.instant());
        if self.job().is_some_and(|job| !job.page.is_empty()) {
            tokio::time::sleep(GRACE).await;
        }
        while let Some(job) = self.job() {
            match self.turn(&job, noted, &mut pace).await {
                Ok(Some(turn)) => {
                    let is_doubtful = !turn.left.is_empty();
                    // A page that was only taken over has not failed.
                    let has_failed = is_doubtful && noted.at.is_some();
                    noted = Noted { at: Some(self.ports.clock.instant()), is_doubtful };
                    self.tell(turn).await;
                    if has_failed {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
                Ok(None) => tokio::time::sleep(LOOK).await,
                Err(error) => {
                    tracing::debug!(job = %self.id, %error, "a job cannot go on yet");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        if let Some(job) = self.ports.state.borrow().jobs.get(self.id) {
            let Tally { done, skipped, failed } = job.tally;
            let (action, status) = (job.order.action.as_str(), job.status().as_str());
            tracing::info!(job = %self.id, action, status, done, skipped, failed, "a job has ended");
        }
    }

    /// The job as it is now; `None` if it has ended.
    fn job(&self) -> Option<Arc<Job>> {
        let state = self.ports.state.borrow();
        state.jobs.get(self.id).filter(|job| job.ended_at.is_none()).cloned()
    }

    /// Does the next step. Returns the report; `None` if nothing has changed.
    async fn turn(&self, job: &Job, noted: Noted, pace: &mut Pace) -> Result<Option<Turn>, StoreError> {
        let blank = Turn {
            job: job.id,
            turn: job.turn,
            at: self.ports.clock.now(),
            matched: None,
            tally: Tally::default(),
            left: Vec::new(),
            next: Vec::new(),
            place: job.place,
            waits_for: job.waits_for.clone(),
        };
        if job.page.is_empty() {
            if job.matched.is_none() {
                return Ok(Some(Turn { matched: Some(self.count(job).await?), ..blank }));
            }
            let Next { items: next, place, waits_for } = self.next(job).await?;
            let is_news = !next.is_empty() || place != blank.place || waits_for != blank.waits_for;
            return Ok(is_news.then_some(Turn { next, place, waits_for, ..blank }));
        }
        let Some(at) = noted.at else {
            // Noting it again proves that this node still leads.
            return Ok(Some(Turn { left: job.page.to_vec(), ..blank }));
        };
        let page = Page { ports: self.ports, job, is_doubtful: noted.is_doubtful, until: at + LEASE };
        let (tally, left) = page.work(pace).await;
        let at = self.ports.clock.now();
        let worked = Turn { at, tally, left, ..blank };
        if !worked.left.is_empty() {
            return Ok(Some(worked));
        }
        // If the next page cannot be read now, the result of this one is still reported.
        Ok(Some(match self.next(job).await {
            Ok(Next { items: next, place, waits_for }) => Turn { next, place, waits_for, ..worked },
            Err(_) => worked,
        }))
    }

    /// Makes this node catch up with the store, so that its lists hold everything that existed when the job began. Any fresh read
    /// does that.
    async fn catch_up(&self) -> Result<(), StoreError> {
        let deadline = self.ports.clock.instant() + CALL;
        self.ports.store.get(MessageId(Uuid::nil()), Consistency::Linearizable, deadline).await.map(drop)
    }

    /// Counts the messages.
    async fn count(&self, job: &Job) -> Result<u64, StoreError> {
        let (mut matched, mut place) = (0_u64, Some(Place::default()));
        while let Some(at) = place.filter(|_| self.job().is_some()) {
            let deadline = self.ports.clock.instant() + CALL;
            let found = find(&*self.ports.store, &job.order, at, PAGE, deadline).await?;
            matched = matched.saturating_add(found.records.len() as u64);
            place = found.next;
        }
        Ok(matched)
    }

    /// Reads the next page: as many messages as can be handled in about a second, and fit into the backlogs.
    async fn next(&self, job: &Job) -> Result<Next, StoreError> {
        // Do not search again after the last page: messages that the job sent again may still match the order.
        let Some(mut place) = job.place else {
            return Ok(Next { items: Vec::new(), place: None, waits_for: None });
        };
        let limit = self.per_second.clamp(READ, PAGE);
        for _ in 0..PARTS {
            let deadline = self.ports.clock.instant() + CALL;
            let found = find(&*self.ports.store, &job.order, place, limit, deadline).await?;
            if !found.records.is_empty() {
                return self.fitting(job, place, found.records, found.next).await;
            }
            let Some(next) = found.next else {
                return Ok(Next { items: Vec::new(), place: None, waits_for: None });
            };
            place = next;
        }
        Ok(Next { items: Vec::new(), place: Some(place), waits_for: None })
    }

    async fn fitting(
        &self,
        job: &Job,
        place: Place,
        mut records: Vec<Record>,
        mut next: Option<Place>,
    ) -> Result<Next, StoreError> {
        let most = usize::try_from(self.per_second).unwrap_or(usize::MAX);
        let (mut rooms, limits) = (HashMap::<ServiceName, Room>::new(), *self.ports.backlog.get());
        let (mut fitting, mut waits_for) = (0, None);
        for record in records.iter().take(most) {
            let message = &record.message;
            if job.order.action.fills_backlog() {
                if !rooms.contains_key(&message.target) {
                    let backlog = self.ports.store.backlog(&message.target).await?;
                    rooms.insert(message.target.clone(), Room::of(&backlog, &limits));
                }
                let bytes = message.content.len() + message.metadata.as_deref().map_or(0, str::len);
                if !rooms.get_mut(&message.target).is_some_and(|room| room.take(bytes as u64)) {
                    waits_for = Some(message.target.clone()).filter(|_| fitting == 0);
                    break;
                }
            }
            fitting += 1;
        }
        if fitting < records.len() {
            records.truncate(fitting);
            let after = records.last().map_or(place.after, |last| Some(last.message.id));
            next = Some(Place { after, ..place });
        }
        let items = records.iter().map(|record| Item::of(&job.order, record)).collect();
        Ok(Next { items, place: next, waits_for })
    }

    /// Reports to the cluster until the report has arrived. A repeated report has no effect.
    async fn tell(&self, turn: Turn) {
        let number = turn.turn;
        let command = Command::Job(JobCommand::Turn(Box::new(turn)));
        loop {
            let proposal = Submitted { request: RequestId(Uuid::nil()), command: command.clone() };
            let deadline = self.ports.clock.instant() + CALL;
            match self.ports.control.propose_in_term(self.term, vec![proposal], deadline).await {
                Ok(_) => break,
                Err(error) => {
                    tracing::debug!(job = %self.id, %error, "progress of a job could not be reported yet");
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        let mut state = self.ports.state.clone();
        let is_known = |job: &Arc<Job>| job.turn > number || job.ended_at.is_some();
        // The state channel closes only when the node ends.
        let _closed = state.wait_for(|state| state.jobs.get(self.id).is_none_or(is_known)).await.is_err();
    }
}
