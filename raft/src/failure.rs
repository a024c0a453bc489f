//! Fatal failures of a group.

use std::io;
use std::sync::{Arc, OnceLock};

use hub_core::error::{Code, code, find_cause};
use hub_core::port::StateMachineError;

/// Why a group cannot continue. The process must stop, because the state in memory may be ahead of what is
/// stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupFailure {
    /// The error code from the catalogue.
    pub code: Code,
    /// What happened.
    pub reason: Arc<str>,
}

/// The first error in the log or in the state machine. The consensus layer only passes on its text.
#[derive(Clone, Debug, Default)]
pub(crate) struct FirstFault(Arc<OnceLock<Code>>);

impl FirstFault {
    pub(crate) fn record(&self, code: Code) {
        // Later errors are consequences of the first.
        let _first = self.0.set(code);
    }

    pub(crate) fn record_io(&self, error: &io::Error) {
        self.record(Code::of_io(error));
    }

    pub(crate) fn record_machine(&self, error: &StateMachineError) {
        self.record(match error {
            StateMachineError::Corrupt(_) => code::DAMAGED,
            StateMachineError::Io { source, .. } => find_cause(&**source).map_or(code::IO, Code::of_io),
        });
    }

    /// Notes the error, and converts it for openraft.
    pub(crate) fn machine_failed(&self, error: StateMachineError) -> io::Error {
        self.record_machine(&error);
        io::Error::other(error)
    }

    pub(crate) fn code(&self) -> Option<Code> {
        self.0.get().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_recorded_fault_decides_the_error_code() {
        let full = || io::Error::from(io::ErrorKind::StorageFull);
        let fault = FirstFault::default();
        fault.record_machine(&StateMachineError::Io { during: "applying", source: Box::new(full()) });
        fault.record_io(&io::Error::other("a consequence"));
        assert_eq!(fault.code(), Some(code::DISK_FULL));
        let fault = FirstFault::default();
        fault.record_machine(&StateMachineError::Corrupt("a page".to_owned()));
        assert_eq!(fault.code(), Some(code::DAMAGED));
    }
}
