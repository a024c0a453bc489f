//! A value that is replaced while others read it, such as a setting of a running node.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;

/// Holds the newest value. Cheap to clone; clones share the value.
pub struct Reloadable<T>(Arc<ArcSwap<T>>);

impl<T> Reloadable<T> {
    /// The current value. Call this again for each piece of work: a value that you keep does not change.
    #[must_use]
    pub fn get(&self) -> Arc<T> {
        self.0.load_full()
    }

    /// Replaces the value for all later calls of `get`.
    pub fn set(&self, value: T) {
        self.0.store(Arc::new(value));
    }
}

impl<T> From<T> for Reloadable<T> {
    fn from(value: T) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(value)))
    }
}

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: fmt::Debug> fmt::Debug for Reloadable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_clone_shows_the_newest_value() {
        let first = Reloadable::from(1);
        let second = first.clone();
        let kept = second.get();
        first.set(2);
        assert_eq!((*kept, *second.get()), (1, 2));
    }
}
