//! Chooses the next page of a job: as many messages as it can handle in about a second, and as fit into the backlogs.
//!
//! A job reads the messages of all targets from one place. A target without room is deferred: it gets a place of its own, and the
//! others go on without it.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use hub_core::control::Formats;
use hub_core::id::ServiceName;
use hub_core::job::{Action, Deferred, Item, Job, Place, find};
use hub_core::message::Message;
use hub_core::port::{Scheduled, StoreError};

use super::Ports;
use super::job::{CALL, PAGE};
use super::room::Room;

/// Minimum messages to read at once.
const READ: u32 = 100;
/// How many parts without a match are read before the job reports its position.
const PARTS: usize = 20;
/// How long a count of scheduled messages is reused, because counting reads all of them.
const SCHEDULED_TTL: Duration = Duration::from_secs(5);

/// The next page, and what follows.
pub(super) struct NextPage {
    pub(super) items: Vec<Item>,
    pub(super) place: Option<Place>,
    pub(super) deferred: Deferred,
    /// A target without room, if nothing else is left to do.
    pub(super) waits_for: Option<ServiceName>,
}

/// Reads the pages of one job.
pub(super) struct PageReader<'a> {
    ports: &'a Ports,
    /// The scheduled messages of targets, and until when that count is used.
    scheduled: HashMap<ServiceName, (Scheduled, Instant)>,
}

/// A page that is being filled.
struct Draft<'a> {
    job: &'a Job,
    capacity: usize,
    items: Vec<Item>,
    deferred: Deferred,
    /// The room that the page has left in the backlogs.
    rooms: HashMap<ServiceName, Room>,
    /// How long the targets' messages have been waiting, if the store may refuse the job's messages for that.
    waits: Vec<(ServiceName, Duration)>,
    /// The targets that had no room.
    blocked: BTreeSet<ServiceName>,
    /// Whether a place can go on without waiting for room.
    has_more: bool,
}

impl<'a> PageReader<'a> {
    pub(super) fn new(ports: &'a Ports) -> Self {
        Self { ports, scheduled: HashMap::new() }
    }

    /// Reads the page that follows the job's current one.
    pub(super) async fn read(&mut self, job: &Job) -> Result<NextPage, StoreError> {
        let now = self.ports.clock.instant();
        self.scheduled.retain(|_, (_, until)| *until > now);
        let mut draft = Draft {
            job,
            capacity: job.order.per_second.min(PAGE) as usize,
            items: Vec::new(),
            deferred: job.deferred.clone(),
            rooms: HashMap::new(),
            waits: if job.order.action == Action::Resend {
                self.ports.store.waits().await?
            } else {
                Vec::new()
            },
            blocked: BTreeSet::new(),
            has_more: false,
        };
        // A place that has reached its end is not read again: messages that the job sent again may still match the order.
        let own = job.deferred.iter().filter_map(|(target, place)| Some((Some(target), (*place)?)));
        let mut places: Vec<_> = own.chain(job.place.map(|place| (None, place))).collect();
        // Each place in turn fills the page first.
        let first = job.turn.checked_rem(places.len() as u64).and_then(|first| usize::try_from(first).ok());
        places.rotate_left(first.unwrap_or(0));
        let mut common = job.place;
        for (target, place) in places {
            if draft.items.len() >= draft.capacity {
                break;
            }
            match target {
                None => common = self.read_from(place, None, &mut draft).await?,
                Some(target) if self.room(target, &mut draft).await?.is_used_up() => {
                    draft.blocked.insert(target.clone());
                }
                Some(target) => {
                    let next = self.read_from(place, Some(target), &mut draft).await?;
                    draft.deferred.insert(target.clone(), next);
                }
            }
        }
        let waits_for = draft.blocked.pop_first().filter(|_| draft.items.is_empty() && !draft.has_more);
        Ok(NextPage { items: draft.items, place: common, deferred: draft.deferred, waits_for })
    }

    /// Adds messages from `place` on: those of one deferred `target`, or else those of all targets that are not deferred. Returns
    /// where to continue; `None` at the end.
    async fn read_from(
        &mut self,
        mut place: Place,
        target: Option<&ServiceName>,
        draft: &mut Draft<'_>,
    ) -> Result<Option<Place>, StoreError> {
        let mut order = draft.job.order.clone();
        order.choice.target = target.cloned().or(order.choice.target);
        let may_defer = order.choice.target.is_none() && self.ports.state.borrow().formats >= Formats::V0_3;
        let limit = order.per_second.clamp(READ, PAGE);
        let items_before = draft.items.len();
        for _ in 0..PARTS {
            let deadline = self.ports.clock.instant() + CALL;
            let found = find(&*self.ports.store, &order, place, limit, deadline).await?;
            for record in &found.records {
                let message = &record.message;
                if target.is_some() || !draft.deferred.contains_key(&message.target) {
                    if draft.items.len() >= draft.capacity {
                        return Ok(Some(place));
                    }
                    if self.take_room(message, draft).await? {
                        draft.items.push(Item::of(&order, record));
                    } else {
                        draft.blocked.insert(message.target.clone());
                        if !may_defer {
                            return Ok(Some(place));
                        }
                        draft.deferred.insert(message.target.clone(), Some(place));
                    }
                }
                place.after = Some(message.id);
            }
            let Some(next) = found.next else { return Ok(None) };
            place = next;
            if draft.items.len() > items_before {
                break;
            }
        }
        draft.has_more = true;
        Ok(Some(place))
    }

    /// Takes room for a message; `false` if its target has none.
    async fn take_room(&mut self, message: &Message, draft: &mut Draft<'_>) -> Result<bool, StoreError> {
        let action = draft.job.order.action;
        if !action.fills_backlog() {
            return Ok(true);
        }
        let bytes = (message.content.len() + message.metadata.as_deref().map_or(0, str::len)) as u64;
        let mut room = self.room(&message.target, draft).await?;
        // The store applies its limits to new messages, and one that it refuses would hold up the whole page.
        let waited =
            draft.waits.iter().find(|(target, _)| *target == message.target).map(|(_, waited)| *waited);
        let is_refused = action == Action::Resend && room.is_refused_by_store(bytes, waited);
        let is_taken = !is_refused && room.take(bytes);
        draft.rooms.insert(message.target.clone(), room);
        Ok(is_taken)
    }

    async fn room(&mut self, target: &ServiceName, draft: &mut Draft<'_>) -> Result<Room, StoreError> {
        if let Some(room) = draft.rooms.get(target) {
            return Ok(*room);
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
        let room = Room::of(&backlog, scheduled, *self.ports.backlog.get());
        draft.rooms.insert(target.clone(), room);
        Ok(room)
    }
}
