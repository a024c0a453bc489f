//! Counts the audit records of operators who act as consumers, so that their number can be limited.

use std::collections::HashMap;

use hub_core::id::ServiceName;
use parking_lot::Mutex;

/// Counts the messages of the current minute.
#[derive(Debug, Default)]
pub(crate) struct AuditQuota(Mutex<MinuteCounts>);

#[derive(Debug, Default)]
struct MinuteCounts {
    minute: i64,
    counts: HashMap<(String, ServiceName, &'static str), u64>,
}

impl AuditQuota {
    /// Counts a message, and returns how many came before it.
    pub(crate) fn count(
        &self,
        minute: i64,
        subject: &str,
        service: &ServiceName,
        action: &'static str,
    ) -> u64 {
        let mut current = self.0.lock();
        if current.minute != minute {
            *current = MinuteCounts { minute, ..MinuteCounts::default() };
        }

        let count = current.counts.entry((subject.to_owned(), service.clone(), action)).or_default();
        *count += 1;
        *count - 1
    }
}
