//! The file system of the data folder, examined whenever metrics are collected.

use std::io;
use std::path::{Path, PathBuf};

use hub_core::reloadable::Reloadable;
use hub_storage::sqlite::DiskLimit;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGauge, Opts};

/// Free space, total size, and how much should stay free.
pub(super) struct DiskCollector {
    folder: PathBuf,
    limit: Reloadable<DiskLimit>,
    free: IntGauge,
    size: IntGauge,
    reserve: IntGauge,
}

/// The free bytes of the file system with this folder, and its size.
///
/// # Errors
/// The file system does not say.
pub fn disk_space(folder: &Path) -> io::Result<(u64, u64)> {
    let found = rustix::fs::statvfs(folder)?;
    Ok((found.f_bavail.saturating_mul(found.f_frsize), found.f_blocks.saturating_mul(found.f_frsize)))
}

impl DiskCollector {
    pub(super) fn new(folder: PathBuf, limit: Reloadable<DiskLimit>) -> Result<Self, prometheus::Error> {
        let gauge = |name: &str, help: &str| IntGauge::with_opts(Opts::new(name, help));
        Ok(Self {
            folder,
            limit,
            free: gauge("hub_disk_free_bytes", "Free space on the disk with the data folder, in bytes")?,
            size: gauge("hub_disk_size_bytes", "Size of the disk with the data folder, in bytes")?,
            reserve: gauge(
                "hub_disk_reserve_bytes",
                "Space to keep free on the disk with the data folder, in bytes; with less, a node that stores messages accepts no new ones",
            )?,
        })
    }

    fn gauges(&self) -> [&IntGauge; 3] {
        [&self.free, &self.size, &self.reserve]
    }
}

impl Collector for DiskCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges().into_iter().flat_map(Collector::desc).collect()
    }

    /// Returns nothing while the file system does not answer.
    fn collect(&self) -> Vec<MetricFamily> {
        let Ok((free, size)) = disk_space(&self.folder) else { return Vec::new() };
        let set = |gauge: &IntGauge, value: u64| gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        set(&self.free, free);
        set(&self.size, size);
        set(&self.reserve, self.limit.get().required_free(size));
        self.gauges().into_iter().flat_map(Collector::collect).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_the_disk_of_the_folder_or_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let disk = |path| DiskCollector::new(path, DiskLimit { bytes: 1, percent: 50 }.into()).unwrap();
        let here = disk(folder.path().to_owned());
        assert_eq!(here.collect().len(), 3);
        assert!(here.free.get() > 0 && here.free.get() <= here.size.get());
        assert_eq!(here.reserve.get(), here.size.get() / 100 * 50);
        assert!(disk(folder.path().join("missing")).collect().is_empty());
    }
}
