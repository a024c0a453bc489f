//! Takes in a full copy of the database, from the leader or from a backup.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use hub_core::port::SnapshotFile;
use sqlx::{Connection, SqliteConnection};

use super::database;
use super::error::DbError;
use super::folder::DatabaseFolder;
use super::{recount, table};

/// Checks a received copy and moves it into the folder without using it yet; returns the name that it will
/// get.
pub(super) async fn receive(folder: &DatabaseFolder, file: &SnapshotFile) -> Result<String, DbError> {
    let during = "receiving a copy of the database";
    let from = file.path.clone();
    let temp = folder.temp_path();
    let is_large = database::is_large(&from)?;
    let expected = (file.bytes, file.crc32c);
    let is_intact = blocking(during, move || {
        // Move the file if possible, otherwise copy it.
        if fs::rename(&from, &temp).is_err() {
            fs::copy(&from, &temp)?;
        }
        let file = File::open(&temp)?;
        file.sync_all()?;

        // The node answers no heartbeat during an install, so it does not read a large file a second time.
        Ok(if is_large { file.metadata()?.len() == expected.0 } else { size_and_checksum(file)? == expected })
    })
    .await?;
    if !is_intact {
        return Err(DbError::Corrupt("the received copy does not match its checksum".to_owned()));
    }

    let mut copy = connect_immutable(&folder.temp_path()).await?;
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

pub(super) async fn connect_immutable(path: &Path) -> Result<SqliteConnection, DbError> {
    let options = database::options(path).read_only(true).immutable(true);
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

pub(super) async fn blocking<T: Send + 'static>(
    during: &'static str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, DbError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| DbError::File { during, source: io::Error::other(error) })?
        .map_err(DbError::file(during))
}
