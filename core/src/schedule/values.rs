//! The fields of a schedule that have [owners](crate::ownership).

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use strum::Display;

use super::{CatchUp, Definition, Overlap, Timing};
use crate::message::Template;
use crate::ownership::{Fields, Resource};

/// What one owner has set of a schedule. [`Definition`] explains the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleValues {
    /// One value, because a cron expression means another time in another owner's zone.
    pub timing: Option<Timing>,
    /// One value, because a type, a content and a tenant belong together.
    pub message: Option<ScheduledMessage>,
    /// The policy for runs that overlap.
    pub overlap: Option<Overlap>,
    /// The policy for missed runs.
    pub catch_up: Option<CatchUp>,
    /// Whether it fires by itself.
    pub enabled: Option<bool>,
}

/// What a schedule sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledMessage {
    pub template: Template,
    /// Whether its target is a topic.
    pub is_publication: bool,
}

/// A field of [`ScheduleValues`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[strum(serialize_all = "snake_case")]
pub enum ScheduleField {
    /// `cron` with `time_zone`, or `every_seconds`.
    Timing,
    Message,
    Overlap,
    CatchUp,
    Enabled,
}

impl ScheduleField {
    pub const ALL: [Self; 5] = [Self::Timing, Self::Message, Self::Overlap, Self::CatchUp, Self::Enabled];
}

impl Fields for ScheduleValues {
    type Field = ScheduleField;

    fn named(&self) -> impl Iterator<Item = ScheduleField> {
        ScheduleField::ALL.into_iter().filter(|field| match field {
            ScheduleField::Timing => self.timing.is_some(),
            ScheduleField::Message => self.message.is_some(),
            ScheduleField::Overlap => self.overlap.is_some(),
            ScheduleField::CatchUp => self.catch_up.is_some(),
            ScheduleField::Enabled => self.enabled.is_some(),
        })
    }

    fn copy(&mut self, field: &ScheduleField, source: &Self) {
        match field {
            ScheduleField::Timing => self.timing.clone_from(&source.timing),
            ScheduleField::Message => self.message.clone_from(&source.message),
            ScheduleField::Overlap => self.overlap = source.overlap,
            ScheduleField::CatchUp => self.catch_up = source.catch_up,
            ScheduleField::Enabled => self.enabled = source.enabled,
        }
    }
}

impl Resource for ScheduleValues {
    fn is_complete(&self) -> bool {
        self.timing.is_some() && self.message.is_some()
    }

    /// A service that has disabled its schedule sets it again at each start.
    fn kept_by_registrations() -> Vec<ScheduleField> {
        vec![ScheduleField::Enabled]
    }
}

impl ScheduleValues {
    /// The definition with these values, and the defaults for the others; `None` if they are not complete.
    #[must_use]
    pub fn into_definition(self, label: Option<Arc<str>>) -> Option<Definition> {
        let ScheduledMessage { template, is_publication } = self.message?;
        Some(Definition {
            timing: self.timing?,
            message: template,
            is_publication,
            overlap: self.overlap.unwrap_or_default(),
            catch_up: self.catch_up.unwrap_or_default(),
            label,
        })
    }
}

impl From<Definition> for ScheduleValues {
    fn from(definition: Definition) -> Self {
        let Definition { timing, message, is_publication, overlap, catch_up, label: _ } = definition;
        Self {
            timing: Some(timing),
            message: Some(ScheduledMessage { template: message, is_publication }),
            overlap: Some(overlap),
            catch_up: Some(catch_up),
            enabled: None,
        }
    }
}
