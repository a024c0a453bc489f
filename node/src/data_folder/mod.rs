//! The data folder: what it contains, and which node owns it.

mod checksum;
mod database;
mod files;
mod lock;
pub mod owner;
mod permissions;
mod promise;
mod successor;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

pub use database::DatabasePin;
use hub_core::error::{Code, code};
use hub_core::id::NodeId;
use hub_core::port::Group;
use hub_core::time::Timestamp;
pub use promise::PromiseStore;
use serde::{Deserialize, Serialize};
pub use successor::Successor;

pub(crate) use self::files::write_json;
use self::files::{create_folder_durably, read_json, sync_folder, write_synced};
use self::lock::lock;
use self::permissions::set_private_umask;
use crate::error::CodedError;
use crate::identity::{Identity, VERSION};
use crate::store_kind::StoreKind;

const IDENTITY_FILE: &str = "identity.json";
const ENDPOINTS_FILE: &str = "endpoints.json";
/// Begins the name of each file with the last keys of an identity provider.
pub(crate) const KEY_SET_PREFIX: &str = "jwks-";
pub(crate) const RETENTION_FILE: &str = "retention.json";
const LOCK_FILE: &str = "lock";

/// The addresses of a running node, written once it has bound its ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoints {
    pub pid: u32,
    /// Its id in the cluster.
    pub node_id: NodeId,
    /// Base URL of its REST interface.
    pub rest_url: String,
    /// `host:port` for other nodes.
    pub raft_addr: String,
}

impl Endpoints {
    /// What the node in this folder has published; `None` if that cannot be read. A killed node leaves it
    /// behind.
    #[must_use]
    pub fn read(folder: &Path) -> Option<Self> {
        read_json(&folder.join(ENDPOINTS_FILE)).ok()?
    }
}

/// A data folder that only this process uses.
pub struct DataFolder {
    path: PathBuf,
    identity: Option<Identity>,
    /// Held as long as this value exists. The system releases it, however the process ends.
    _lock: File,
}

impl DataFolder {
    /// Creates the folder if necessary, locks it for this process, and reads its identity.
    ///
    /// # Errors
    /// In use (`HUB-2005`), not writable (`HUB-2015`), full (`HUB-2007`), damaged (`HUB-2006`), of a newer
    /// version (`HUB-2012`).
    pub fn open(path: &Path) -> Result<Self, CodedError> {
        let failed = |what: &str, error: io::Error| {
            CodedError::new(Code::of_io(&error), format!("{what} {}", path.display())).with_source(error)
        };
        set_private_umask();
        create_folder_durably(path).map_err(|error| failed("cannot create the data folder", error))?;
        let path = path.canonicalize().map_err(|error| failed("cannot find the data folder", error))?;
        let lock = lock(&path)?;
        let mut folder = Self { identity: None, path, _lock: lock };
        folder.check_writable()?;
        if !folder.has_data() {
            successor::finish_take_over(&folder.path)?;
        }
        if let Err(error) = permissions::restrict(&folder.path) {
            tracing::warn!(folder = %folder.path.display(), %error, "other users may be able to read the data folder");
        }
        folder.identity = folder.read_identity()?;
        if folder.identity.is_some() {
            checksum::refresh(&folder.path).map_err(|error| failed("cannot write to", error))?;
        }
        if folder.identity.is_none() && folder.has_data() {
            let detail = format!("{} holds data, but no {IDENTITY_FILE}", folder.path.display());
            return Err(CodedError::new(code::DAMAGED, detail));
        }
        Ok(folder)
    }

    /// The folder, as an absolute path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The node that owns it; `None` for a new folder.
    #[must_use]
    pub const fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Checks that a node still uses the store with which it was admitted to its cluster.
    ///
    /// # Errors
    /// A different store is configured (`HUB-2022`).
    pub fn check_store(&self, kind: StoreKind) -> Result<(), CodedError> {
        let joined = self.identity().filter(|identity| identity.node.is_some());
        match joined.map(|identity| identity.store) {
            Some(before) if before != kind => {
                let folder = self.path.display();
                let before = before.describe();
                let now = kind.describe();
                let detail = format!(
                    "the node of {folder} has its messages {before}; with this configuration they would be {now}"
                );
                Err(CodedError::new(code::OTHER_STORE, detail))
            }
            _ => Ok(()),
        }
    }

    /// Saves an identity durably.
    ///
    /// # Errors
    /// The disk fails.
    pub fn save(&mut self, identity: Identity) -> Result<(), CodedError> {
        save(&self.path, &identity)?;
        self.identity = Some(identity);
        Ok(())
    }

    /// Creates the folders of the logs, the snapshots and the database, so that they survive a power loss.
    ///
    /// # Errors
    /// The disk fails.
    pub fn create_folders(&self) -> Result<(), CodedError> {
        let store = self.identity.as_ref().map(|identity| identity.store).unwrap_or_default();
        let names = store.groups().iter().flat_map(|group| match group {
            Group::Control => ["control/log", "control/snapshot", "control/copies"],
            Group::Messages => ["messages/log", "messages/db", "messages/copies"],
        });
        for name in names {
            let path = self.path.join(name);
            create_folder_durably(&path).map_err(|error| {
                CodedError::new(Code::of_io(&error), format!("cannot create {}", path.display()))
                    .with_source(error)
            })?;
        }
        Ok(())
    }

    /// Whether it holds the data of a group.
    #[must_use]
    pub fn has_group(&self, group: Group) -> bool {
        self.path.join(group.into_str()).is_dir()
    }

    /// Deletes the group `control` if the node has no id yet. It is then left from a takeover that was
    /// interrupted, and the database still has all of it.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) fn discard_unfinished_takeover(&self) -> Result<(), CodedError> {
        if self.has_member() || !self.has_group(Group::Control) {
            return Ok(());
        }
        let path = self.path.join(Group::Control.into_str());
        fs::remove_dir_all(&path).and_then(|()| sync_folder(&self.path)).map_err(|error| {
            CodedError::new(Code::of_io(&error), format!("cannot delete {}", path.display()))
                .with_source(error)
        })
    }

    /// Whether its node has founded or joined a cluster.
    pub(crate) fn has_member(&self) -> bool {
        self.identity().is_some_and(|identity| identity.cluster.is_some())
    }

    /// Moves the data of one group into `set-aside-…`, and creates new, empty ones.
    ///
    /// # Errors
    /// The disk fails.
    pub fn set_group_aside(&self, group: &str, now: Timestamp) -> Result<PathBuf, CodedError> {
        let aside = self.path.join(format!("set-aside-{}", now.as_millis()));
        let moved = create_folder_durably(&aside)
            .and_then(|()| fs::rename(self.path.join(group), aside.join(group)))
            .and_then(|()| sync_folder(&aside))
            .and_then(|()| sync_folder(&self.path));
        moved.map_err(|error| {
            CodedError::new(
                Code::of_io(&error),
                format!("cannot set aside {group} in {}", self.path.display()),
            )
            .with_source(error)
        })?;
        self.create_folders()?;
        Ok(aside.join(group))
    }

    /// The promise that this node gives while it belongs to no cluster.
    #[must_use]
    pub fn promise_store(&self) -> PromiseStore {
        PromiseStore::new(&self.path)
    }

    /// The database that holds the messages of this node.
    #[must_use]
    pub fn database_pin(&self) -> DatabasePin {
        DatabasePin::new(&self.path, self.identity().and_then(Identity::origin))
    }

    /// Another handle that can save the identity.
    #[must_use]
    pub fn identity_writer(&self) -> IdentityWriter {
        IdentityWriter(self.path.clone())
    }

    /// Publishes the addresses of the node.
    ///
    /// # Errors
    /// The disk fails.
    pub fn write_endpoints(&self, endpoints: &Endpoints) -> Result<(), CodedError> {
        write_json(&self.path, ENDPOINTS_FILE, endpoints)
    }

    /// Removes the published addresses.
    pub fn remove_endpoints(&self) {
        if let Err(error) = fs::remove_file(self.path.join(ENDPOINTS_FILE))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot remove {ENDPOINTS_FILE}");
        }
    }

    fn has_data(&self) -> bool {
        let filled =
            |name: &str| fs::read_dir(self.path.join(name)).is_ok_and(|mut entries| entries.next().is_some());
        filled("control") || filled("messages")
    }

    /// Writes and syncs a small file, so that a full or read-only disk is detected before the node promises
    /// anything.
    fn check_writable(&self) -> Result<(), CodedError> {
        let path = self.path.join(".probe");
        let outcome = write_synced(&path, &[0; 4096]);
        let removed = fs::remove_file(&path);
        outcome.and(removed).map_err(|error| {
            CodedError::new(Code::of_io(&error), format!("cannot write to {}", self.path.display()))
                .with_source(error)
        })
    }

    fn read_identity(&self) -> Result<Option<Identity>, CodedError> {
        #[derive(Deserialize)]
        struct OnlyVersion {
            version: u32,
        }
        let path = self.path.join(IDENTITY_FILE);
        let broken = checksum::is_corrupt(&self.path).map_err(|error| {
            CodedError::new(Code::of_io(&error), format!("{} cannot be read", path.display()))
                .with_source(error)
        })?;
        if broken {
            let detail = format!("{} does not match its checksum", path.display());
            return Err(CodedError::new(code::DAMAGED, detail));
        }
        if let Some(OnlyVersion { version }) = read_json(&path)?
            && version > VERSION
        {
            let detail = format!("{} has format {version}, this version knows {VERSION}", path.display());
            return Err(CodedError::new(code::NEWER_DATA, detail));
        }
        read_json(&path)
    }
}

/// Moves the content of a folder into `set-aside-…` within it. The caller holds its lock.
fn move_aside(path: &Path, now: Timestamp) -> Result<Option<PathBuf>, CodedError> {
    let failed = |error: io::Error| {
        CodedError::new(Code::of_io(&error), format!("cannot set aside {}", path.display()))
            .with_source(error)
    };
    let names = [IDENTITY_FILE, checksum::FILE, ENDPOINTS_FILE, database::FILE, "control", "messages"];
    if !names.iter().any(|name| path.join(name).exists()) {
        return Ok(None);
    }
    set_private_umask();
    let aside = path.join(format!("set-aside-{}", now.as_millis()));
    fs::create_dir(&aside).map_err(failed)?;
    // The identity goes first: a crash half way leaves data without an identity, which no start accepts.
    for name in names {
        match fs::rename(path.join(name), aside.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            _ => sync_folder(path).and_then(|()| sync_folder(&aside)).map_err(failed)?,
        }
    }
    Ok(Some(aside))
}

/// Saves the identity from any part of the node.
#[derive(Clone, Debug)]
pub struct IdentityWriter(PathBuf);

impl IdentityWriter {
    /// Saves an identity durably.
    ///
    /// # Errors
    /// The disk fails.
    pub fn save(&self, identity: &Identity) -> Result<(), CodedError> {
        save(&self.0, identity)
    }
}

/// Saves an identity with its checksum.
fn save(folder: &Path, identity: &Identity) -> Result<(), CodedError> {
    let failed = |error: io::Error| {
        CodedError::new(Code::of_io(&error), format!("cannot write to {}", folder.display()))
            .with_source(error)
    };
    checksum::remove(folder).map_err(failed)?;
    write_json(folder, IDENTITY_FILE, identity)?;
    checksum::write(folder).map_err(failed)
}

/// Whether the hub creates entries of this name in a data folder.
fn is_hub_entry(name: &str) -> bool {
    let groups = Group::ALL.map(<&str>::from);
    let file = name.trim_start_matches('.').trim_end_matches(".new");
    [
        IDENTITY_FILE,
        checksum::FILE,
        ENDPOINTS_FILE,
        LOCK_FILE,
        RETENTION_FILE,
        database::FILE,
        promise::FILE,
        successor::FILE,
        "probe",
    ]
    .contains(&file)
        || groups.contains(&name)
        || name.starts_with("set-aside-")
        || file.starts_with(KEY_SET_PREFIX)
}

/// One entry of the folder, if it is not empty: if a node owns it, its identity. The root of an empty volume
/// counts as empty, and so does a folder that does not exist.
///
/// # Errors
/// It cannot be read.
pub fn first_entry(path: &Path) -> io::Result<Option<OsString>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    if path.join(IDENTITY_FILE).exists() {
        return Ok(Some(IDENTITY_FILE.into()));
    }
    for entry in entries {
        let name = entry?.file_name();
        if name != "lost+found" {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Whether the folder has only the files of a node that has neither founded nor joined a cluster.
///
/// # Errors
/// It cannot be read.
pub(crate) fn has_only_failed_start(path: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name();
        let is_own_file = entry.file_type()?.is_file() && name.to_str().is_some_and(is_hub_entry);
        if !is_own_file && name != "lost+found" {
            return Ok(false);
        }
    }
    let identity = read_json::<Identity>(&path.join(IDENTITY_FILE));
    Ok(matches!(identity, Ok(Some(Identity { cluster: None, .. }))))
}

/// Checks that a data folder that does not exist yet can be created. Returns the folder in which it would be
/// created.
///
/// # Errors
/// The folder above cannot be written, or is not a folder.
pub fn check_creatable(path: &Path) -> Result<PathBuf, CodedError> {
    let refused = |above: &Path, error: io::Error| {
        let detail = format!("{} cannot be made in {}", path.display(), above.display());
        CodedError::new(Code::of_io(&error), detail).with_source(error)
    };
    let path = std::path::absolute(path).map_err(|error| refused(path, error))?;
    let above = path.ancestors().skip(1).find(|above| above.exists()).unwrap_or(&path);
    let probe = above.join(format!(".message-hub-{}", std::process::id()));
    let made = fs::create_dir(&probe).and_then(|()| fs::remove_dir(&probe));
    made.map_err(|error| refused(above, error))?;
    Ok(above.to_owned())
}
