//! Counts the waiting calls of each caller, so that one caller cannot take all slots.

use std::sync::Arc;

use hub_core::access::Principal;
use hub_core::limit::OwnerUsage;
use parking_lot::Mutex;

/// The slots in use.
#[derive(Debug, Default)]
pub(crate) struct WaitSlots(Arc<Mutex<OwnerUsage>>);

/// A slot, which is free again when this is dropped.
#[derive(Debug)]
pub(crate) struct WaitSlot {
    usage: Arc<Mutex<OwnerUsage>>,
    subject: Arc<str>,
}

impl WaitSlots {
    /// `None` if the limit leaves no room for this caller.
    pub(crate) fn acquire(&self, caller: &Principal, limit: usize) -> Option<WaitSlot> {
        let subject: Arc<str> = caller.subject.as_str().into();
        let mut usage = self.0.lock();
        if !usage.has_room(limit, Some(&subject), 1) {
            return None;
        }

        usage.add(&subject, 1);
        Some(WaitSlot { usage: Arc::clone(&self.0), subject })
    }

    pub(crate) fn usage(&self) -> OwnerUsage {
        self.0.lock().clone()
    }
}

impl Drop for WaitSlot {
    fn drop(&mut self) {
        self.usage.lock().remove(&self.subject, 1);
    }
}
