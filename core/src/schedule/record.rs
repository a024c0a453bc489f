//! A schedule as the control state keeps it, and the message of a firing.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use super::{Due, MISFIRE_THRESHOLD, Timetable, Timing};
use crate::error::FieldError;
use crate::id::{MessageId, ScheduleName};
use crate::message::{Extras, Filter, NewMessage, SCHEDULE_CORRELATION_PREFIX, Template, derived_id};
use crate::origin::ScheduleOrigin;
use crate::text::is_short_text;
use crate::time::{Moment, Timestamp};

/// Most schedules of a cluster.
pub const MAX_SCHEDULES: usize = 1_000;
/// Most bytes of a schedule's message.
pub const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// What happens if a run is due while the message of an earlier one is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Overlap {
    /// It is sent.
    #[default]
    Allow,
    /// It is left out.
    Skip,
}

/// What happens to runs that are later than [`MISFIRE_THRESHOLD`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum CatchUp {
    /// The newest of them is sent.
    #[default]
    Last,
    /// All are left out.
    None,
}

/// Why a run was left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum SkipReason {
    /// See [`Overlap::Skip`].
    Overlap,
    /// It was too late: see [`Schedule::due`].
    Missed,
    /// An access rule does not allow its message.
    Denied,
}

/// Why a command about a schedule had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// No such schedule.
    #[error("no schedule has this name, or it is not yours to see")]
    Missing,
    /// It has another sender than the caller.
    #[error(
        "the schedule with this name belongs to another sender: changing it needs the scope messages:admin"
    )]
    Foreign,
    /// The limit on schedules is reached.
    #[error("the cluster has {MAX_SCHEDULES} schedules, the limit")]
    TooMany,
    /// Too many firings wait for the message store.
    #[error("too many runs wait for the message store")]
    TooManyFirings,
    /// The cluster is under a restore hold.
    #[error(
        "the cluster was restored from a backup and runs no schedule yet: run `message-hub cluster resume` first"
    )]
    RestoreHold,
    /// Its sender asked to enable or run it.
    #[error("an operator has disabled this schedule: enabling or running it needs the scope messages:admin")]
    DisabledByOperator,
}

/// What the caller says about a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// When it fires.
    pub timing: Timing,
    /// What it sends. The schedule belongs to this sender.
    pub message: Template,
    /// Whether the target is a topic.
    pub is_publication: bool,
    /// The policy for runs that overlap.
    pub overlap: Overlap,
    /// The policy for missed runs.
    pub catch_up: CatchUp,
    /// Names the manifest that manages it. With `None`, an existing schedule keeps its label.
    pub label: Option<Arc<str>>,
}

impl Definition {
    /// Checks what all nodes agree on, which excludes the timing.
    ///
    /// # Errors
    /// The first field that is wrong.
    pub fn check(&self) -> Result<(), FieldError> {
        if self.message.bytes() > MAX_MESSAGE_BYTES {
            return Err(FieldError::too_large(
                "/message",
                format!("must be at most {MAX_MESSAGE_BYTES} bytes"),
            ));
        }
        if self.label.as_deref().is_some_and(|label| !is_short_text(label)) {
            return Err(FieldError::invalid(
                "/label",
                "must be 1 to 100 characters, none of them a control character",
            ));
        }
        if self.is_publication && self.overlap == Overlap::Skip {
            let detail = "cannot be `skip` for a topic: a publication ends before its subscribers begin; use an ordering key";
            return Err(FieldError::invalid("/overlap", detail));
        }
        Ok(())
    }

    /// The date on which the TTL of the run for `date` ends.
    fn expiry(&self, date: Timestamp) -> Option<Timestamp> {
        self.message.ttl_s.map(|seconds| date.plus(Duration::from_secs(seconds)))
    }
}

/// A run that has a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// When it was due.
    pub date: Timestamp,
    pub message: MessageId,
    /// Whether the store has got the message.
    pub is_sent: bool,
}

/// A run that was left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skip {
    /// When it was due.
    pub date: Timestamp,
    /// Why it was left out.
    pub reason: SkipReason,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub name: ScheduleName,
    /// What it sends, and when.
    pub definition: Arc<Definition>,
    /// Whether it fires by itself.
    pub enabled: bool,
    /// Log index of the last change of the two.
    pub revision: u64,
    /// Only runs after this date are still to come.
    pub cursor: Timestamp,
    /// The newest run that has a message.
    pub last_run: Option<Run>,
    /// The newest run that was left out.
    pub last_skip: Option<Skip>,
}

impl Schedule {
    /// The schedule after a caller has set it on `date`, in the entry `revision`. Without `enabled`, an `old`
    /// one stays as it is, and a new one is enabled.
    #[must_use]
    pub fn put(
        old: Option<&Self>,
        name: ScheduleName,
        mut definition: Definition,
        enabled: Option<bool>,
        date: Timestamp,
        revision: u64,
    ) -> Self {
        let Some(old) = old else {
            let enabled = enabled.unwrap_or(true);
            return Self {
                name,
                definition: Arc::new(definition),
                enabled,
                revision,
                cursor: date,
                last_run: None,
                last_skip: None,
            };
        };
        definition.label = definition.label.or_else(|| old.definition.label.clone());
        let enabled = enabled.unwrap_or(old.enabled);
        if definition == *old.definition && enabled == old.enabled {
            return old.clone();
        }
        // New times, and those of a schedule that was disabled, were not missed. A cursor that is slightly
        // ahead stays, because the nodes' clocks differ. One that is far ahead comes from a wrong clock.
        let restarts = definition.timing != old.definition.timing || !old.enabled;
        let is_slightly_ahead = (date..date.plus(MISFIRE_THRESHOLD)).contains(&old.cursor);
        let cursor = if restarts && !is_slightly_ahead { date } else { old.cursor };
        Self { name, definition: Arc::new(definition), enabled, revision, cursor, ..*old }
    }

    /// Whether it may fire by itself. It waits until its last run is sent, so runs stay in order, and do not
    /// pile up while the store is down.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.enabled && self.last_run.is_none_or(|run| run.is_sent)
    }

    /// What it does `now`. Beyond what [`CatchUp`] says, a late run is left out if its TTL is over, or if it
    /// would make the schedule skip a newer one that is due.
    #[must_use]
    pub fn due(&self, timetable: &Timetable, now: Timestamp) -> Due {
        let definition = &self.definition;
        let due = timetable.due(self.cursor, now, definition.catch_up);
        let Due::Now(date) = due else { return due };

        let has_expired = definition.expiry(date).is_some_and(|end| end <= now);
        let is_superseded = definition.overlap == Overlap::Skip
            && timetable.runs_after(date).next().is_some_and(|next| next <= now);
        if has_expired || is_superseded { Due::Missed(date) } else { due }
    }

    /// The filter that lists the messages of its runs. With a correlation id of its own, other messages may
    /// pass, too.
    #[must_use]
    pub fn run_filter(&self) -> Filter {
        let message = &self.definition.message;
        let correlation_id =
            message.correlation_id.clone().unwrap_or_else(|| correlation_id(&self.name).into());
        Filter {
            correlation_id: Some(correlation_id),
            target: Some(message.target.clone()),
            ..Filter::default()
        }
    }

    /// Records a run for `date`.
    pub(crate) fn fire(&mut self, date: Timestamp, now: Timestamp) -> Firing {
        let previous = self.last_run.map(|run| run.message.0).unwrap_or_default();
        let message = derived_id(
            now,
            &[self.name.as_str().as_bytes(), &self.revision.to_le_bytes(), previous.as_bytes()],
        );
        self.last_run = Some(Run { date, message, is_sent: false });
        Firing { schedule: self.name.clone(), definition: Arc::clone(&self.definition), date, message }
    }
}

/// A run whose message the store may not have yet. It is sent even if its schedule is changed or deleted
/// meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Firing {
    pub schedule: ScheduleName,
    /// Its definition when it fired.
    pub definition: Arc<Definition>,
    /// When the run was due.
    pub date: Timestamp,
    pub message: MessageId,
}

impl Firing {
    /// Its message, to be stored `now`. Its TTL counts from when the run was due.
    #[must_use]
    pub fn to_message(&self, now: Moment, max_age: Duration) -> NewMessage {
        let Definition { timing, message, .. } = &*self.definition;
        let schedule =
            Some(ScheduleOrigin { name: self.schedule.clone(), scheduled_at: timing.format(self.date) });
        let extras = Extras { keep_reply: message.keep_reply, schedule, ..Extras::default() };
        let message =
            message.to_message(self.message, &correlation_id(&self.schedule), extras, now.time, max_age);

        let expires_at = self.definition.expiry(self.date).map(|end| now.time.plus(end.since(now.date)));
        NewMessage { expires_at, ..message }
    }
}

fn correlation_id(schedule: &ScheduleName) -> String {
    format!("{SCHEDULE_CORRELATION_PREFIX}{schedule}")
}
