//! The database folder: tracks which file in it is the current one, and switches between files atomically.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use super::error::DbError;

const POINTER: &str = "current";
const POINTER_TEMP: &str = "current.part";
const SPOOL: &str = "spool.part";
const FIRST_DATABASE: &str = "messages-0.db";

/// The folder, and the name of its current database. Its functions block.
#[derive(Clone, Debug)]
pub(super) struct DatabaseFolder {
    path: PathBuf,
    current: String,
}

impl DatabaseFolder {
    /// Finds the current database; on the first start, chooses its name. Removes the remains of a crash.
    pub(super) fn open(path: &Path) -> Result<Self, DbError> {
        fs::create_dir_all(path).map_err(DbError::file("making the database folder"))?;
        let current = match fs::read_to_string(path.join(POINTER)) {
            Ok(text) => parse_pointer(&text)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                // The pointer is written before the first database is created. So if there is a database but
                // no pointer, the pointer was lost.
                if let Some(found) = databases(path)?.into_iter().next() {
                    return Err(DbError::Corrupt(format!(
                        "{found} exists, but the file {POINTER} is missing"
                    )));
                }
                write_pointer(path, FIRST_DATABASE)?;
                FIRST_DATABASE.to_owned()
            }
            Err(error) => return Err(DbError::file("reading the pointer to the database")(error)),
        };
        let folder = Self { path: path.to_owned(), current };
        if folder.current != FIRST_DATABASE && !folder.database().exists() {
            return Err(DbError::Corrupt(format!("{} is missing", folder.current)));
        }
        folder.clean()?;
        Ok(folder)
    }

    /// The current database.
    pub(super) fn database(&self) -> PathBuf {
        self.path.join(&self.current)
    }

    /// The database with this name.
    pub(super) fn path_of(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Where a compaction creates its spool.
    pub(super) fn spool_path(&self) -> PathBuf {
        self.path.join(SPOOL)
    }

    /// Where a copy is stored until it has been checked.
    pub(super) fn temp_path(&self) -> PathBuf {
        self.path.join("incoming.part")
    }

    /// A name for a copy of the state at `index` that is not in use.
    pub(super) fn name_for(&self, index: u64) -> String {
        let name = format!("messages-{index}.db");
        if name == self.current { format!("messages-{index}-b.db") } else { name }
    }

    /// Gives the checked copy its final name. If a crash comes before [`Self::switch`], the copy stays
    /// unused.
    pub(super) fn persist_temp(&self, name: &str) -> Result<(), DbError> {
        remove_database(&self.path, name)?;
        fs::rename(self.temp_path(), self.path.join(name)).map_err(DbError::file("placing the copy"))?;
        sync_folder(&self.path)
    }

    /// Makes the names of its files durable.
    pub(super) fn sync(&self) -> Result<(), DbError> {
        sync_folder(&self.path)
    }

    /// Makes `name` the current database, durably. Returns the name of the old one.
    pub(super) fn switch(&mut self, name: &str) -> Result<String, DbError> {
        write_pointer(&self.path, name)?;
        Ok(std::mem::replace(&mut self.current, name.to_owned()))
    }

    /// Removes a database that is not in use.
    pub(super) fn remove(&self, name: &str) -> Result<(), DbError> {
        remove_database(&self.path, name)
    }

    /// Removes every database but the current one, and unfinished files.
    pub(super) fn clean(&self) -> Result<(), DbError> {
        for name in databases(&self.path)? {
            if name != self.current {
                remove_database(&self.path, &name)?;
            }
        }
        for temp in [self.temp_path(), self.spool_path(), self.path.join(POINTER_TEMP)] {
            remove_if_exists(&temp)?;
        }
        Ok(())
    }
}

fn parse_pointer(text: &str) -> Result<String, DbError> {
    let damaged = || DbError::Corrupt(format!("the file {POINTER} does not name a database"));
    let (name, checksum) = text.trim_end().split_once(' ').ok_or_else(damaged)?;
    let fits = u32::from_str_radix(checksum, 16).is_ok_and(|sum| sum == crc32c::crc32c(name.as_bytes()));
    if fits && is_database(name) { Ok(name.to_owned()) } else { Err(damaged()) }
}

fn write_pointer(folder: &Path, name: &str) -> Result<(), DbError> {
    let temp = folder.join(POINTER_TEMP);
    let write = || -> std::io::Result<()> {
        let mut file = File::create(&temp)?;
        writeln!(file, "{name} {:08x}", crc32c::crc32c(name.as_bytes()))?;
        file.sync_all()?;
        fs::rename(&temp, folder.join(POINTER))
    };
    write().map_err(DbError::file("writing the pointer to the database"))?;
    sync_folder(folder)
}

/// Syncs a folder, so that its file names survive a power loss.
fn sync_folder(folder: &Path) -> Result<(), DbError> {
    File::open(folder)
        .and_then(|folder| folder.sync_all())
        .map_err(DbError::file("syncing the database folder"))
}

fn is_database(name: &str) -> bool {
    name.starts_with("messages-")
        && Path::new(name).extension().is_some_and(|extension| extension == "db")
        && !name.contains('/')
}

fn databases(folder: &Path) -> Result<Vec<String>, DbError> {
    let list = || -> std::io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(folder)? {
            names.extend(entry?.file_name().into_string().ok().filter(|name| is_database(name)));
        }
        names.sort_unstable();
        Ok(names)
    };
    list().map_err(DbError::file("listing the database folder"))
}

fn remove_database(folder: &Path, name: &str) -> Result<(), DbError> {
    // Remove the log first: a database without its log is only out of date, but a log without its database
    // would be applied to another one.
    for suffix in ["-wal", "-shm", "-journal", ""] {
        remove_if_exists(&folder.join(format!("{name}{suffix}")))?;
    }
    Ok(())
}

fn remove_if_exists(path: &Path) -> Result<(), DbError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(DbError::file("removing an old file")(error))
        }
        _ => Ok(()),
    }
}
