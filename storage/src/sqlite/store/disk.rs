//! Monitors free disk space. New messages are refused early enough that accepted ones can still be settled and replicated.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use hub_core::current::Current;
use hub_core::membership::room::Room;
use hub_core::port::StoreError;
use parking_lot::Mutex;

/// How long a measurement of the disk stays valid.
const FRESH: Duration = Duration::from_millis(250);
/// Below this free space, nothing is written any more, because a full disk would stop the node.
const RESERVE: u64 = 32 << 20;

/// The free space below which new messages are refused: the larger of the two values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskLimit {
    /// Bytes; default 256 MiB.
    pub bytes: u64,
    /// Percentage of the file system; default 5.
    pub percent: u8,
}

impl Default for DiskLimit {
    fn default() -> Self {
        Self { bytes: 256 << 20, percent: 5 }
    }
}

/// The space of a file system, in bytes.
#[derive(Clone, Copy, Debug)]
struct Space {
    free: u64,
    total: u64,
}

impl DiskLimit {
    /// The number of bytes that should be free on a disk of this size.
    #[must_use]
    pub fn of(self, size: u64) -> u64 {
        self.bytes.max(size / 100 * u64::from(self.percent))
    }

    /// `spare` is the space that new messages can use but other files cannot. Half of the limit must be truly free.
    fn room(self, space: Space, spare: u64) -> Room {
        let least = self.of(space.total);
        if space.free < RESERVE.min(least / 8) {
            Room::Spent
        } else if space.free < least / 2 || space.free.saturating_add(spare) < least {
            Room::Low
        } else {
            Room::Enough
        }
    }
}

/// Monitors the file system of `folder`.
#[derive(Debug)]
pub struct DiskGuard {
    folder: PathBuf,
    limit: Current<DiskLimit>,
    seen: Mutex<Option<(Instant, Room)>>,
}

impl DiskGuard {
    /// Creates a guard for the file system of `folder`.
    #[must_use]
    pub const fn new(folder: PathBuf, limit: Current<DiskLimit>) -> Self {
        Self { folder, limit, seen: Mutex::new(None) }
    }

    /// The disk space at most 250 ms before `now`. `spare` returns the number of reusable bytes in the hub's files.
    pub fn room(&self, now: Instant, spare: impl FnOnce() -> u64) -> Result<Room, StoreError> {
        self.judge(now, spare, || {
            let found = rustix::fs::statvfs(&self.folder)?;
            let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
            Ok(Space { free: bytes(found.f_bavail), total: bytes(found.f_blocks) })
        })
    }

    fn judge(
        &self,
        now: Instant,
        spare: impl FnOnce() -> u64,
        look: impl FnOnce() -> std::io::Result<Space>,
    ) -> Result<Room, StoreError> {
        let mut seen = self.seen.lock();
        if let Some((at, room)) = *seen
            && now.saturating_duration_since(at) < FRESH
        {
            return Ok(room);
        }
        let space = look().map_err(|error| StoreError::Unavailable {
            reason: format!("cannot read the free space of the data folder's file system: {error}"),
            retryable: true,
        })?;
        let room = self.limit.get().room(space, spare());
        if room != seen.map_or(Room::Enough, |(_, before)| before) {
            let free = space.free;
            match room {
                Room::Enough => tracing::info!(free, "there is enough free disk space again"),
                Room::Low => {
                    tracing::warn!(free, "free disk space is low: this node accepts no new messages")
                }
                Room::Spent => tracing::error!(
                    free,
                    "free disk space is spent: this node writes nothing until you free some"
                ),
            }
        }
        *seen = Some((now, room));
        Ok(room)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn space(free: u64, total: u64) -> Space {
        Space { free: free * MIB, total: total * MIB }
    }

    #[test]
    fn the_larger_of_the_two_limits_counts() {
        let limit = DiskLimit::default();
        // 256 MiB of a small disk, a twentieth of a large one.
        assert_eq!(limit.room(space(255, 1_000), 0), Room::Low);
        assert_eq!(limit.room(space(256, 1_000), 0), Room::Enough);
        assert_eq!(limit.room(space(49_999, 1_000_000), 0), Room::Low);
        assert_eq!(limit.room(space(50_000, 1_000_000), 0), Room::Enough);
        assert_eq!(DiskLimit { bytes: 0, percent: 0 }.room(space(0, 0), 0), Room::Enough);
        let most = DiskLimit { bytes: u64::MAX, percent: 100 };
        assert_eq!(most.room(space(u64::MAX / MIB / 4, u64::MAX / MIB), 0), Room::Low);
    }

    #[test]
    fn the_last_room_is_left_alone() {
        let limit = DiskLimit::default();
        assert_eq!(limit.room(space(32, 1_000_000), 0), Room::Low);
        assert_eq!(limit.room(space(31, 1_000_000), 900 * MIB), Room::Spent);
        let small = DiskLimit { bytes: 80 * MIB, percent: 0 };
        assert_eq!(small.room(space(10, 1_000), 0), Room::Low, "an eighth of the limit");
        assert_eq!(small.room(space(9, 1_000), 0), Room::Spent);
    }

    #[test]
    fn reusable_space_in_the_files_counts_while_half_the_reserve_is_free() {
        let limit = DiskLimit::default();
        assert_eq!(limit.room(space(128, 1_000), 128 * MIB), Room::Enough);
        assert_eq!(limit.room(space(128, 1_000), 127 * MIB), Room::Low);
        assert_eq!(limit.room(space(127, 1_000), 900 * MIB), Room::Low);
    }

    #[test]
    fn it_is_looked_at_four_times_a_second_and_recovers_by_itself() {
        let guard = DiskGuard::new(PathBuf::new(), DiskLimit::default().into());
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let start = Instant::now();
        let low = |millis, free: Option<u64>| {
            let look = || free.map(|free| space(free, 1_000)).ok_or_else(|| std::io::Error::other("gone"));
            guard.judge(start + Duration::from_millis(millis), || 0, look).map(|room| room > Room::Enough)
        };
        assert!(!low(0, Some(500)).unwrap());
        assert!(!low(249, Some(1)).unwrap(), "not looked at yet");
        assert!(low(250, Some(1)).unwrap());
        assert!(low(499, Some(500)).unwrap());
        assert!(!low(500, Some(500)).unwrap());
        // If the file system does not answer, do not guess once the last answer is out of date.
        assert!(!low(600, None).unwrap());
        assert!(matches!(low(750, None), Err(StoreError::Unavailable { retryable: true, .. })));
        assert!(low(751, Some(1)).unwrap());
    }

    #[test]
    fn the_file_system_of_the_folder_is_asked() {
        let folder = tempfile::tempdir().unwrap();
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let now = Instant::now();
        let guard = |path: &std::path::Path, bytes| {
            DiskGuard::new(path.to_owned(), DiskLimit { bytes, percent: 0 }.into()).room(now, || 0)
        };
        assert_eq!(guard(folder.path(), 0).unwrap(), Room::Enough);
        assert_eq!(guard(folder.path(), u64::MAX).unwrap(), Room::Low);
        assert!(guard(&folder.path().join("missing"), 0).is_err());
    }
}
