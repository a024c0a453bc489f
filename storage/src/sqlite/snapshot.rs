//! Full copies of the database, for a node that the log can no longer bring up to date.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use hub_core::port::SnapshotFile;
use sqlx::{Connection, SqliteConnection};

use super::database;
use super::error::DbError;
use super::folder::DatabaseFolder;
use super::{recount, table};

/// Free disk space that a copy leaves to the node, which a full disk would stop.
const DISK_RESERVE: u64 = 64 << 20;

/// The number of the next copy. Several may be made at the same time, also of the same state.
static NEXT_EXPORT_ID: AtomicU64 = AtomicU64::new(0);

/// The path of an unfinished copy. The file is deleted if it still has this name at the end.
struct TempFile(PathBuf);

impl Drop for TempFile {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.0));
    }
}

/// Writes a copy of the current `database` into `dir`, which is emptied at each start. Entries may be applied in the meantime.
pub(super) async fn export(database: &Path, dir: &Path) -> Result<SnapshotFile, DbError> {
    let during = "copying the database";
    fs::create_dir_all(dir).map_err(DbError::file(during))?;
    let number = NEXT_EXPORT_ID.fetch_add(1, Ordering::Relaxed);
    let temp = TempFile(dir.join(format!("export-{number}.part")));
    let target = temp.0.to_str().ok_or_else(|| DbError::File {
        during,
        source: io::Error::new(io::ErrorKind::InvalidInput, "the folder's name is not UTF-8"),
    })?;
    let mut source = connect(database, false).await?;
    check_disk_space(&mut source, dir).await?;
    let copied = sqlx::query("VACUUM INTO ?").bind(target.to_owned()).execute(&mut source).await;
    source.close().await.map_err(DbError::sql(during))?;
    copied.map_err(DbError::sql(during))?;
    let mut copy = connect(&temp.0, true).await?;
    let (mark, _) = table::machine::read_state(&mut copy).await?;
    copy.close().await.map_err(DbError::sql(during))?;
    let from = temp.0.clone();
    let (bytes, crc32c) = blocking(during, move || {
        let file = File::open(from)?;
        file.sync_all()?;
        size_and_checksum(file)
    })
    .await?;
    // The caller deletes the file. It cannot give up from here on, because nothing is awaited.
    let path = dir.join(format!("messages-{}-{number}.snapshot", mark.index));
    fs::rename(&temp.0, &path).map_err(DbError::file(during))?;
    Ok(SnapshotFile { path, mark, bytes, crc32c })
}

/// Refuses a copy for which the disk has no room.
async fn check_disk_space(source: &mut SqliteConnection, dir: &Path) -> Result<(), DbError> {
    let during = "looking for room for a copy of the database";
    let pages = database::pragma(source, "PRAGMA page_count").await?;
    let used = pages - database::pragma(source, "PRAGMA freelist_count").await?;
    let needed = used.cast_unsigned() * database::PAGE_SIZE + DISK_RESERVE;
    let found = rustix::fs::statvfs(dir).map_err(io::Error::from).map_err(DbError::file(during))?;
    let free = found.f_bavail.saturating_mul(found.f_frsize);
    if free >= needed {
        return Ok(());
    }
    let reason = format!("{needed} bytes of disk space are needed, and {free} are free");
    Err(DbError::File { during, source: io::Error::new(io::ErrorKind::StorageFull, reason) })
}

/// Checks a received copy and moves it into the folder without using it yet; returns the name that it will get.
pub(super) async fn receive(folder: &DatabaseFolder, file: &SnapshotFile) -> Result<String, DbError> {
    let during = "receiving a copy of the database";
    let from = file.path.clone();
    let temp = folder.temp_path();
    let (bytes, crc32c) = blocking(during, move || {
        // Move the file if possible, otherwise copy it.
        if fs::rename(&from, &temp).is_err() {
            fs::copy(&from, &temp)?;
        }
        let file = File::open(&temp)?;
        file.sync_all()?;
        size_and_checksum(file)
    })
    .await?;
    if (bytes, crc32c) != (file.bytes, file.crc32c) {
        return Err(DbError::Corrupt("the received copy does not match its checksum".to_owned()));
    }
    let mut copy = connect(&folder.temp_path(), true).await?;
    database::check(&mut copy, &folder.temp_path()).await?;
    let (mark, machine) = table::machine::read_state(&mut copy).await?;
    recount::compare(&mut copy, &machine).await?;
    copy.close().await.map_err(DbError::sql(during))?;
    if mark != file.mark {
        return Err(DbError::Corrupt(
            "the received copy does not hold the state that was announced".to_owned(),
        ));
    }
    Ok(folder.name_for(mark.index))
}

async fn connect(path: &Path, immutable: bool) -> Result<SqliteConnection, DbError> {
    let options = database::options(path).read_only(true).immutable(immutable);
    SqliteConnection::connect_with(&options).await.map_err(DbError::sql("opening a copy of the database"))
}

fn size_and_checksum(mut file: File) -> io::Result<(u64, u32)> {
    let mut bytes = 0_u64;
    let mut sum = 0_u32;
    let mut buffer = vec![0_u8; 1 << 20];
    loop {
        let read = file.read(&mut buffer)?;
        let Some(chunk) = buffer.get(..read).filter(|chunk| !chunk.is_empty()) else {
            return Ok((bytes, sum));
        };
        sum = crc32c::crc32c_append(sum, chunk);
        bytes += read as u64;
    }
}

async fn blocking<T: Send + 'static>(
    during: &'static str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, DbError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| DbError::File { during, source: io::Error::other(error) })?
        .map_err(DbError::file(during))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hub_core::id::NodeId;

    use super::*;
    use crate::sqlite::{Feed, Options};
    use crate::suite::TestSlots;

    #[tokio::test]
    async fn copies_of_one_state_are_separate_files() {
        let folder = tempfile::tempdir().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let feed = Feed::new(NodeId(1), Arc::<TestSlots>::default());
        let options = Options { folder: folder.path().to_owned(), readers: 1 };
        let machine = options.open(feed).await.unwrap();
        let database = folder.path().join("messages-0.db");
        let (one, other) = tokio::join!(export(&database, dir.path()), export(&database, dir.path()));
        assert_ne!(one.unwrap().path, other.unwrap().path);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing else is left");
        drop(machine);
    }
}
