//! Simulates a loss of power: resets a disk's files to what was synced.

use std::collections::HashMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::shim::Disk;

/// Sectors are written either completely or not at all.
const SECTOR_SIZE: usize = 512;

/// What happens to bytes that were written but not synced.
#[derive(Clone, Copy, Debug)]
pub enum Unsynced {
    Lost,
    /// Each changed sector, and each file's new length, is randomly kept or lost: the disk wrote some of
    /// them, in its own order.
    Torn {
        /// The same seed gives the same result.
        seed: u64,
    },
}

/// The effects of a loss of power.
#[derive(Clone, Copy, Debug, Default)]
pub struct Loss {
    /// Files that lost some or all of their data.
    pub files: usize,
    /// Sectors that were reset to their synced bytes, or cut off.
    pub sectors: usize,
}

/// Simulates a loss of power of a disk. All processes on it must be dead.
///
/// # Errors
/// No process has run on the disk, or its files cannot be copied.
pub fn cut(disk: &Disk, unsynced: Unsynced) -> anyhow::Result<Loss> {
    let shadow = Shadow::read(disk)?;
    let mut rng = match unsynced {
        Unsynced::Lost => None,
        Unsynced::Torn { seed } => Some(Xorshift(seed | 1)),
    };
    let rebuilt = disk.root().with_extension("rebuilt");
    let mut loss = Loss::default();
    let root = fs::read_link(disk.shadow().join("root"))?;
    shadow.rebuild(&disk.shadow().join(root), &rebuilt, &mut rng, &mut loss)?;
    fs::remove_dir_all(disk.root())?;
    fs::rename(rebuilt, disk.root())?;
    fs::remove_dir_all(disk.shadow())?;
    Ok(loss)
}

struct Shadow {
    folder: PathBuf,
    /// Maps the inode of a file in the shadow to the real file that it shadows, if that still has a name.
    real: HashMap<u64, PathBuf>,
}

impl Shadow {
    fn read(disk: &Disk) -> anyhow::Result<Self> {
        let folder = disk.shadow();
        let mut by_number = HashMap::new();
        list_files(&disk.root(), &mut by_number)?;
        let mut real = HashMap::new();
        for entry in fs::read_dir(folder.join("inodes")).context("no process ran on this disk")? {
            let entry = entry?;
            let number: u64 = entry.file_name().to_string_lossy().parse()?;
            if let Some(path) = by_number.get(&number) {
                real.insert(entry.metadata()?.ino(), path.clone());
            }
        }
        Ok(Self { folder, real })
    }

    fn rebuild(
        &self,
        names: &Path,
        to: &Path,
        rng: &mut Option<Xorshift>,
        loss: &mut Loss,
    ) -> anyhow::Result<()> {
        fs::create_dir(to)?;
        for entry in fs::read_dir(names)? {
            let entry = entry?;
            let name = entry.file_name();
            let kind = entry.file_type()?;
            if kind.is_symlink() {
                let inode = fs::read_link(entry.path())?;
                self.rebuild(&self.folder.join("dirs").join(inode), &to.join(name), rng, loss)?;
            } else if !name.to_string_lossy().ends_with("-shm") {
                self.rebuild_file(&entry.path(), &to.join(name), rng, loss)?;
            }
        }
        Ok(())
    }

    fn rebuild_file(
        &self,
        synced: &Path,
        to: &Path,
        rng: &mut Option<Xorshift>,
        loss: &mut Loss,
    ) -> anyhow::Result<()> {
        fs::copy(synced, to)?;
        let Some(real) = self.real.get(&fs::metadata(synced)?.ino()) else {
            return Ok(());
        };
        let real = File::open(real)?;
        let rebuilt = File::options().read(true).write(true).open(to)?;
        let lost_before = loss.sectors;
        let written = real.metadata()?.len();
        let durable = rebuilt.metadata()?.len();
        let keep_length = written != durable && rng.as_mut().is_some_and(Xorshift::next_bool);
        if keep_length {
            rebuilt.set_len(written)?;
        }
        let length = if keep_length { written } else { durable };
        loss.sectors += (written.saturating_sub(length) as usize).div_ceil(SECTOR_SIZE);
        for at in (0..length.min(written)).step_by(SECTOR_SIZE) {
            let new = sector(&real, at)?;
            let old = sector(&rebuilt, at)?;
            if new == old {
                continue;
            }
            if rng.as_mut().is_some_and(Xorshift::next_bool) {
                let end = new.len().min((length - at) as usize);
                rebuilt.write_all_at(new.get(..end).unwrap_or(&new), at)?;
            } else {
                loss.sectors += 1;
            }
        }
        loss.files += usize::from(loss.sectors > lost_before);
        Ok(())
    }
}

/// The bytes of a sector, fewer at the end of the file.
fn sector(file: &File, at: u64) -> anyhow::Result<Vec<u8>> {
    let mut bytes = vec![0; SECTOR_SIZE];
    let mut filled = 0;
    while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        let got = file.read_at(rest, at + filled as u64)?;
        if got == 0 {
            break;
        }
        filled += got;
    }
    bytes.truncate(filled);
    Ok(bytes)
}

fn list_files(folder: &Path, by_number: &mut HashMap<u64, PathBuf>) -> anyhow::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            list_files(&entry.path(), by_number)?;
        } else if kind.is_file() {
            by_number.insert(entry.metadata()?.ino(), entry.path());
        }
    }
    Ok(())
}

/// A repeatable random sequence: xorshift, never zero.
struct Xorshift(u64);

impl Xorshift {
    fn next_bool(&mut self) -> bool {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 & 0x1_0000 != 0
    }
}
