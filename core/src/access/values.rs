//! The fields of an access rule that have [owners](crate::ownership).

use serde::{Deserialize, Serialize};
use strum::Display;

use super::RuleValues;
use crate::ownership::{Fields, Resource};

/// A field of [`RuleValues`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[strum(serialize_all = "snake_case")]
pub enum RuleField {
    /// Who may send.
    Senders,
    /// Who may subscribe.
    Subscribers,
    /// Whether the rule is enforced.
    Mode,
}

impl RuleField {
    pub const ALL: [Self; 3] = [Self::Senders, Self::Subscribers, Self::Mode];
}

impl Fields for RuleValues {
    type Field = RuleField;

    fn named(&self) -> impl Iterator<Item = RuleField> {
        RuleField::ALL.into_iter().filter(|field| match field {
            RuleField::Senders => self.senders.is_some(),
            RuleField::Subscribers => self.subscribers.is_some(),
            RuleField::Mode => self.mode.is_some(),
        })
    }

    fn copy(&mut self, field: &RuleField, source: &Self) {
        match field {
            RuleField::Senders => self.senders.clone_from(&source.senders),
            RuleField::Subscribers => self.subscribers.clone_from(&source.subscribers),
            RuleField::Mode => self.mode = source.mode,
        }
    }
}

impl Resource for RuleValues {
    fn is_complete(&self) -> bool {
        self.senders.is_some() || self.subscribers.is_some()
    }
}
