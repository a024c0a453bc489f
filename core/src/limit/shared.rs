//! Limits that all callers share. Light users get room above such a limit, so that no heavy one can shut them
//! out.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

/// How much each owner uses of something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerUsage {
    by_owner: OrdMap<Arc<str>, usize>,
    total: usize,
}

impl OwnerUsage {
    /// What all use together.
    #[must_use]
    pub const fn total(&self) -> usize {
        self.total
    }

    /// The owner that uses the most, and how much.
    #[must_use]
    pub fn heaviest(&self) -> Option<(&str, usize)> {
        self.by_owner.iter().map(|(owner, amount)| (&**owner, *amount)).max_by_key(|(_, amount)| *amount)
    }

    /// Whether `amount` more fits. For an `owner` that stays within a tenth of the limit, that is half as
    /// much again.
    #[must_use]
    pub fn has_room(&self, limit: usize, owner: Option<&str>, amount: usize) -> bool {
        let is_light = |owner| self.by_owner.get(owner).unwrap_or(&0) + amount <= limit.div_ceil(10);
        let extra = if owner.is_some_and(is_light) { limit / 2 } else { 0 };

        self.total + amount <= limit.saturating_add(extra)
    }

    /// Adds to the use of an owner.
    pub fn add(&mut self, owner: &Arc<str>, amount: usize) {
        self.total += amount;
        *self.by_owner.entry(Arc::clone(owner)).or_default() += amount;
    }

    /// Takes back what was added.
    pub fn remove(&mut self, owner: &str, amount: usize) {
        let Some(own) = self.by_owner.get_mut(owner) else { return };
        self.total -= amount;
        *own -= amount;

        if *own == 0 {
            self.by_owner.remove(owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_owner_gets_the_whole_limit_and_five_others_a_tenth_each() {
        let mut usage = OwnerUsage::default();

        let taken = ["a", "b", "c", "d", "e", "f", "g"].map(|owner| {
            let before = usage.total();
            while usage.has_room(100, Some(owner), 1) {
                usage.add(&owner.into(), 1);
            }
            usage.total() - before
        });

        assert_eq!(taken, [100, 10, 10, 10, 10, 10, 0]);
        assert_eq!(usage.heaviest(), Some(("a", 100)));
    }
}
