//! Monitors free disk space. New messages are refused early enough that accepted ones can still be settled
//! and replicated.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::StoreError;
use hub_core::reloadable::Reloadable;
use parking_lot::Mutex;

/// How long a measurement of the disk stays valid.
const MEASUREMENT_TTL: Duration = Duration::from_millis(250);
/// Below this free space, nothing is written any more, because a full disk would stop the node.
const MIN_FREE_BYTES: u64 = 32 << 20;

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
struct DiskSpace {
    free: u64,
    total: u64,
}

impl DiskLimit {
    /// The number of bytes that should be free on a disk of this size.
    #[must_use]
    pub fn required_free(self, size: u64) -> u64 {
        self.bytes.max(size / 100 * u64::from(self.percent))
    }

    /// `reusable` is the space that new messages can use but other files cannot. Half of the limit must be
    /// truly free.
    fn headroom(self, space: DiskSpace, reusable: u64) -> DiskHeadroom {
        let required = self.required_free(space.total);
        if space.free < MIN_FREE_BYTES.min(required / 8) {
            DiskHeadroom::Exhausted
        } else if space.free < required / 2 || space.free.saturating_add(reusable) < required {
            DiskHeadroom::Low
        } else {
            DiskHeadroom::Enough
        }
    }
}

/// Monitors the file system of `folder`.
#[derive(Debug)]
pub struct DiskGuard {
    folder: PathBuf,
    limit: Reloadable<DiskLimit>,
    cached: Mutex<Option<(Instant, DiskHeadroom)>>,
}

impl DiskGuard {
    /// Creates a guard for the file system of `folder`.
    #[must_use]
    pub const fn new(folder: PathBuf, limit: Reloadable<DiskLimit>) -> Self {
        Self { folder, limit, cached: Mutex::new(None) }
    }

    /// The disk space at most 250 ms before `now`. `reusable` returns the number of reusable bytes in the
    /// hub's files.
    pub fn headroom(&self, now: Instant, reusable: impl FnOnce() -> u64) -> Result<DiskHeadroom, StoreError> {
        self.headroom_with(now, reusable, || {
            let found = rustix::fs::statvfs(&self.folder)?;
            let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
            Ok(DiskSpace { free: bytes(found.f_bavail), total: bytes(found.f_blocks) })
        })
    }

    fn headroom_with(
        &self,
        now: Instant,
        reusable: impl FnOnce() -> u64,
        measure: impl FnOnce() -> std::io::Result<DiskSpace>,
    ) -> Result<DiskHeadroom, StoreError> {
        let mut cached = self.cached.lock();
        if let Some((at, headroom)) = *cached
            && now.saturating_duration_since(at) < MEASUREMENT_TTL
        {
            return Ok(headroom);
        }
        let space = measure().map_err(|error| StoreError::Unavailable {
            reason: format!("cannot read the free space of the data folder's file system: {error}"),
            retryable: true,
        })?;
        let headroom = self.limit.get().headroom(space, reusable());
        if headroom != cached.map_or(DiskHeadroom::Enough, |(_, before)| before) {
            let free = space.free;
            match headroom {
                DiskHeadroom::Enough => tracing::info!(free, "there is enough free disk space again"),
                DiskHeadroom::Low => {
                    tracing::warn!(free, "free disk space is low: this node accepts no new messages")
                }
                DiskHeadroom::Exhausted => tracing::error!(
                    free,
                    "free disk space is spent: this node writes nothing until you free some"
                ),
            }
        }
        *cached = Some((now, headroom));
        Ok(headroom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn space(free: u64, total: u64) -> DiskSpace {
        DiskSpace { free: free * MIB, total: total * MIB }
    }

    #[test]
    fn the_larger_of_the_two_limits_counts() {
        let limit = DiskLimit::default();
        // 256 MiB of a small disk, a twentieth of a large one.
        assert_eq!(limit.headroom(space(255, 1_000), 0), DiskHeadroom::Low);
        assert_eq!(limit.headroom(space(256, 1_000), 0), DiskHeadroom::Enough);
        assert_eq!(limit.headroom(space(49_999, 1_000_000), 0), DiskHeadroom::Low);
        assert_eq!(limit.headroom(space(50_000, 1_000_000), 0), DiskHeadroom::Enough);
        assert_eq!(DiskLimit { bytes: 0, percent: 0 }.headroom(space(0, 0), 0), DiskHeadroom::Enough);
        let most = DiskLimit { bytes: u64::MAX, percent: 100 };
        assert_eq!(most.headroom(space(u64::MAX / MIB / 4, u64::MAX / MIB), 0), DiskHeadroom::Low);
    }

    #[test]
    fn a_nearly_full_disk_is_exhausted_whatever_space_is_reusable() {
        let limit = DiskLimit::default();
        assert_eq!(limit.headroom(space(32, 1_000_000), 0), DiskHeadroom::Low);
        assert_eq!(limit.headroom(space(31, 1_000_000), 900 * MIB), DiskHeadroom::Exhausted);
        let small = DiskLimit { bytes: 80 * MIB, percent: 0 };
        assert_eq!(small.headroom(space(10, 1_000), 0), DiskHeadroom::Low, "an eighth of the limit");
        assert_eq!(small.headroom(space(9, 1_000), 0), DiskHeadroom::Exhausted);
    }

    #[test]
    fn reusable_space_in_the_files_counts_while_half_the_reserve_is_free() {
        let limit = DiskLimit::default();
        assert_eq!(limit.headroom(space(128, 1_000), 128 * MIB), DiskHeadroom::Enough);
        assert_eq!(limit.headroom(space(128, 1_000), 127 * MIB), DiskHeadroom::Low);
        assert_eq!(limit.headroom(space(127, 1_000), 900 * MIB), DiskHeadroom::Low);
    }

    #[test]
    fn free_space_is_read_four_times_a_second_and_a_low_disk_recovers() {
        let guard = DiskGuard::new(PathBuf::new(), DiskLimit::default().into());
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let start = Instant::now();
        let low = |millis, free: Option<u64>| {
            let measure = || free.map(|free| space(free, 1_000)).ok_or_else(|| std::io::Error::other("gone"));
            guard
                .headroom_with(start + Duration::from_millis(millis), || 0, measure)
                .map(|headroom| headroom > DiskHeadroom::Enough)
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
    fn free_space_is_that_of_the_data_folders_file_system() {
        let folder = tempfile::tempdir().unwrap();
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let now = Instant::now();
        let guard = |path: &std::path::Path, bytes| {
            DiskGuard::new(path.to_owned(), DiskLimit { bytes, percent: 0 }.into()).headroom(now, || 0)
        };
        assert_eq!(guard(folder.path(), 0).unwrap(), DiskHeadroom::Enough);
        assert_eq!(guard(folder.path(), u64::MAX).unwrap(), DiskHeadroom::Low);
        assert!(guard(&folder.path().join("missing"), 0).is_err());
    }
}
