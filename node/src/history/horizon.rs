//! Remembers what an earlier, shorter `messages.retention` has deleted. Raising the setting brings no history
//! back, and neither store records what its retention has taken.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use hub_core::error::chain;
use hub_core::port::Clock as _;
use hub_core::reloadable::Reloadable;
use hub_core::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::context::NodeContext;
use crate::data_folder::{RETENTION_FILE, write_json};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Horizon {
    retention: Duration,
    /// Earlier settings have deleted nothing that has finished later.
    deleted_until_ms: i64,
}

impl Horizon {
    fn after(old: Option<Self>, retention: Duration, now: Timestamp) -> Self {
        let deleted_until_ms = match old {
            Some(old) if old.retention < retention => {
                old.deleted_until_ms.max(now.minus(old.retention).as_millis())
            }
            Some(old) => old.deleted_until_ms,
            None => 0,
        };
        Self { retention, deleted_until_ms }
    }
}

/// The time until which earlier settings of this node may have deleted history.
pub(crate) fn follow_retention(context: &NodeContext, folder: &Path) -> Reloadable<Timestamp> {
    let deleted_until = Reloadable::from(Timestamp::EPOCH);
    let (shown, folder, clock) = (deleted_until.clone(), folder.to_owned(), context.clock.clone());
    let mut current = read(&folder);

    context.settings.subscribe(
        |config| config.messages.retention,
        move |retention| {
            let next = Horizon::after(current, *retention, clock.now());
            shown.set(Timestamp::from_millis(next.deleted_until_ms));

            if current.replace(next) != Some(next)
                && let Err(error) = write_json(&folder, RETENTION_FILE, &next)
            {
                tracing::warn!(error = %chain(&error), "cannot save {RETENTION_FILE}");
            }
        },
    );
    deleted_until
}

fn read(folder: &Path) -> Option<Horizon> {
    match std::fs::read(folder.join(RETENTION_FILE)).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(horizon) => Some(horizon),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(%error, "cannot read {RETENTION_FILE}, so a backfill may not warn of deleted history");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_longer_retention_moves_the_horizon() {
        let mut horizon = None;

        for (now, retention, expected) in [(100, 10, 0), (200, 500, 190), (300, 500, 190), (400, 900, 190)] {
            let next = Horizon::after(horizon, Duration::from_millis(retention), Timestamp::from_millis(now));
            assert_eq!(next.deleted_until_ms, expected);
            horizon = Some(next);
        }
    }
}
