//! How many files and connections this process may have open at once, and how callers and deliveries share
//! them.

use hub_platform::max_open_files;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;

/// A node's open files besides its connections with clients: logs, the database, connections to servers and
/// other nodes.
const RESERVED_FILES: u64 = 512;
/// The defaults of `rest.max_connections` and `delivery.slots`, if there are enough files. Three quarters of
/// these slots hold the highest `max_concurrency`.
const MAX_DEFAULT_CALLERS: u64 = 8_192;
const MAX_DEFAULT_SLOTS: u64 = 14_000;
/// `doctor` warns if the files leave fewer slots than this.
const USUAL_SLOTS: u32 = 1_024;

/// The limits on connections: those of the settings, or else a share of the open files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    pub callers: usize,
    pub slots: u32,
    /// Connections to services, including idle ones.
    pub outgoing: usize,
}

impl ConnectionLimits {
    pub(crate) fn of(config: &Config) -> Self {
        Self::divide(max_open_files().unwrap_or(u64::MAX), config.rest.max_connections, config.delivery.slots)
    }

    fn divide(files: u64, callers: Option<usize>, slots: Option<u32>) -> Self {
        let available = files - RESERVED_FILES.min(files / 4);
        let callers = callers.map_or_else(|| (available / 2).min(MAX_DEFAULT_CALLERS), |count| count as u64);

        // Deliveries get the rest, and at least half. An eighth of that is for health checks and idle
        // connections.
        let outgoing = (available - callers.min(available / 2)).min(MAX_DEFAULT_SLOTS * 8 / 7);
        let slots = slots.map_or(outgoing * 7 / 8, u64::from);
        Self {
            callers: callers as usize,
            slots: slots as u32,
            outgoing: outgoing.max(slots * 8 / 7) as usize,
        }
    }
}

/// Raises the limit as far as the system allows. Most shells begin with 1,024, and let a process ask for
/// more.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let highest = max_open_files();
    if current != highest
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: highest, maximum })
    {
        tracing::warn!(?current, ?maximum, %error, "this process cannot raise its limit of open files");
    }
}

/// How many files this process may open, and how many a node with these settings may need; `None` if the
/// limit is high enough.
pub(crate) fn shortage(config: &Config) -> Option<(u64, u64)> {
    let callers = config.rest.max_connections.map_or(MAX_DEFAULT_CALLERS, |count| count as u64);
    let needed = callers + u64::from(config.delivery.slots.unwrap_or(USUAL_SLOTS)) + RESERVED_FILES;
    max_open_files().filter(|most| *most < needed).map(|most| (most, needed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_and_deliveries_share_the_open_files() {
        let divide = |files| ConnectionLimits::divide(files, None, None);
        assert_eq!(divide(1_024), ConnectionLimits { callers: 384, slots: 336, outgoing: 384 });
        assert_eq!(divide(20_000), ConnectionLimits { callers: 8_192, slots: 9_884, outgoing: 11_296 });
        assert_eq!(divide(u64::MAX), ConnectionLimits { callers: 8_192, slots: 14_000, outgoing: 16_000 });
    }

    #[test]
    fn limits_in_the_settings_apply_however_few_files_there_are() {
        let limits = ConnectionLimits::divide(1_024, Some(5_000), Some(700));
        assert_eq!(limits, ConnectionLimits { callers: 5_000, slots: 700, outgoing: 800 });
    }
}
