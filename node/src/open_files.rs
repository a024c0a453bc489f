//! How many files and connections this process may have open at once.

use hub_platform::max_open_files;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;

/// A node's open files besides its connections with clients: logs, the database, connections to servers and other nodes.
const RESERVED_FILES: u64 = 512;

/// Raises the limit as far as the system allows. Most shells begin with 1,024, and let a process ask for more.
pub(crate) fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let highest = max_open_files();
    if current != highest
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: highest, maximum })
    {
        tracing::warn!(?current, ?maximum, %error, "this process cannot raise its limit of open files");
    }
}

/// How many files this process may open, and how many a node with these settings may need; `None` if the limit is high enough.
pub(crate) fn shortage(config: &Config) -> Option<(u64, u64)> {
    let wide = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let needed = wide(config.rest.max_connections) + u64::from(config.delivery.slots) + RESERVED_FILES;
    max_open_files().filter(|most| *most < needed).map(|most| (most, needed))
}
