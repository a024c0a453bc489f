//! How clients without an address and a token find the `dev` that their user runs. The SDKs read the same
//! files.
//!
//! `dev` holds the named pipe `dev.pipe` open from its start, and writes its URLs and its token to `dev.json`
//! once the nodes are ready. The kernel closes the pipe however the process ends, so a pipe without a reader
//! proves that `dev.json` is stale. A process id would not: it can be reused, or belong to a zombie.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use hub_devtools::private_file;
use rustix::fs::OFlags;
use secrecy::SecretString;
use serde::{Deserialize, Serialize};
use url::Url;

use crate::commands::context::file::config_folder;
use crate::output;

const PIPE: &str = "dev.pipe";
const FILE: &str = "dev.json";

/// Why this command does not call a `dev`. It is told only if the command fails.
static UNUSED_REASON: OnceLock<UnusedReason> = OnceLock::new();

enum UnusedReason {
    NotRunning,
    StaleFile(PathBuf),
    /// The user has configured this, such as "a context".
    TurnedOff(&'static str),
}

/// The content of `dev.json`.
#[derive(Deserialize, Serialize)]
pub(crate) struct DevHub {
    /// Its nodes, without a slash at the end.
    pub(crate) urls: Vec<String>,
    /// Empty with `--no-auth`.
    pub(crate) token: String,
}

impl DevHub {
    fn into_token(self) -> Option<SecretString> {
        (!self.token.is_empty()).then(|| self.token.into())
    }
}

/// Makes this process the `dev` that clients find, until it is dropped.
pub(crate) struct DiscoveryFiles {
    folder: PathBuf,
    _pipe: File,
}

impl DiscoveryFiles {
    /// Tells clients that a `dev` is starting. Fails if another one runs, whose clients must not move to this
    /// one.
    pub(crate) fn begin(folder: PathBuf) -> io::Result<Self> {
        if is_running(&folder) {
            return Err(io::Error::other("they use another `dev`, which is running"));
        }

        let pipe = create_pipe(&folder)
            .map_err(|error| io::Error::other(format!("cannot write to {}: {error}", folder.display())))?;
        Ok(Self { folder, _pipe: pipe })
    }

    /// Tells clients where the nodes are.
    pub(crate) fn publish(&self, hub: &DevHub) -> io::Result<()> {
        private_file::write(&self.folder.join(FILE), &serde_json::to_vec_pretty(hub)?)
    }
}

impl Drop for DiscoveryFiles {
    fn drop(&mut self) {
        if let Err(error) = remove_files(&self.folder) {
            output::note(&format!("warning: cannot remove {}: {error}", self.folder.join(FILE).display()));
        }
    }
}

/// The nodes of the running `dev`, for a command that has neither an address nor a token.
pub(crate) fn urls() -> Option<Vec<String>> {
    // `token_for` reports an error when the command makes a call.
    find_for_user().ok().flatten().map(|hub| hub.urls)
}

/// The token of the running `dev`.
pub(crate) fn token() -> io::Result<Option<SecretString>> {
    Ok(find_for_user()?.and_then(DevHub::into_token))
}

/// The token of the running `dev`, if this node belongs to it. Call this for each request: once `dev` has
/// ended, another program may listen on its ports.
pub(crate) fn token_for(node: &Url) -> io::Result<Option<SecretString>> {
    config_folder().map_or(Ok(None), |folder| token_in(&folder, node))
}

/// Records that the command does not look for a `dev`, because the user has configured `setting`.
pub(crate) fn turn_off(setting: &'static str) {
    UNUSED_REASON.get_or_init(|| UnusedReason::TurnedOff(setting));
}

/// For a command that has failed for want of a hub or a token, after it has ignored a stale file.
pub(crate) fn stale_file_remedy() -> Option<String> {
    let UnusedReason::StaleFile(path) = UNUSED_REASON.get()? else { return None };
    Some(format!("start `message-hub dev` again: it has ended, so {} was ignored", path.display()))
}

/// Whether the command has called the default address because nothing is configured, and no `dev` runs.
pub(crate) fn found_nothing() -> bool {
    matches!(UNUSED_REASON.get(), Some(UnusedReason::NotRunning))
}

/// For a command that has failed for want of a hub or a token, although a `dev` runs.
pub(crate) fn unused_dev_note() -> Option<String> {
    let UnusedReason::TurnedOff(setting) = UNUSED_REASON.get()? else { return None };
    is_running(&config_folder()?).then(|| {
        format!("`message-hub dev` is running, but commands do not look for it when they have {setting}")
    })
}

fn find_for_user() -> io::Result<Option<DevHub>> {
    let Some(folder) = config_folder() else { return Ok(None) };
    let hub = find(&folder)?;

    if hub.is_none() {
        let path = folder.join(FILE);
        UNUSED_REASON.get_or_init(|| {
            if path.exists() { UnusedReason::StaleFile(path) } else { UnusedReason::NotRunning }
        });
    }
    Ok(hub)
}

fn token_in(folder: &Path, node: &Url) -> io::Result<Option<SecretString>> {
    let has_node = |hub: &DevHub| hub.urls.iter().any(|url| url == node.as_str().trim_end_matches('/'));
    Ok(find(folder)?.filter(has_node).and_then(DevHub::into_token))
}

/// `None` if no `dev` runs. Fails while one is starting.
fn find(folder: &Path) -> io::Result<Option<DevHub>> {
    if !is_running(folder) {
        return Ok(None);
    }

    let path = folder.join(FILE);
    let read = || io::Result::Ok(serde_json::from_slice(&fs::read(&path)?)?);
    read().map(Some).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other("`message-hub dev` is still starting"),
        _ => io::Error::other(format!("cannot read {}: {error}", path.display())),
    })
}

/// Returns the pipe's reading end.
fn create_pipe(folder: &Path) -> io::Result<File> {
    // Before the pipe has a reader, which would make a stale file look current.
    remove_files(folder)?;

    let pipe = folder.join(PIPE);
    private_file::create_folder(folder)?;
    hub_platform::create_fifo(&pipe)?;
    open_pipe(&pipe, OpenOptions::new().read(true))
}

/// A pipe opens for writing only while it has a reader.
fn is_running(folder: &Path) -> bool {
    open_pipe(&folder.join(PIPE), OpenOptions::new().write(true)).is_ok()
}

/// Does not wait for the other end.
fn open_pipe(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(path)
}

fn remove_files(folder: &Path) -> io::Result<()> {
    [PIPE, FILE].into_iter().try_for_each(|name| match fs::remove_file(folder.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use secrecy::ExposeSecret as _;

    use super::*;

    const NODE: &str = "http://127.0.0.1:9200";

    fn hub() -> DevHub {
        DevHub { urls: vec![NODE.to_owned()], token: "secret".to_owned() }
    }

    fn running_dev(folder: &Path) -> DiscoveryFiles {
        let files = DiscoveryFiles::begin(folder.to_owned()).unwrap();
        files.publish(&hub()).unwrap();
        files
    }

    fn token(folder: &Path, node: &str) -> io::Result<Option<String>> {
        Ok(token_in(folder, &node.parse().unwrap())?.map(|token| token.expose_secret().to_owned()))
    }

    #[test]
    fn the_token_goes_only_to_the_nodes_of_dev() {
        let folder = tempfile::tempdir().unwrap();
        let _dev = running_dev(folder.path());

        assert_eq!(token(folder.path(), NODE).unwrap().as_deref(), Some("secret"));
        assert_eq!(token(folder.path(), "http://127.0.0.1:8200").unwrap(), None);
    }

    #[test]
    fn only_the_user_can_read_the_file() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join("new");
        let _dev = running_dev(&folder);

        assert_eq!(folder.join(FILE).metadata().unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_dev_that_ends_leaves_no_files() {
        let folder = tempfile::tempdir().unwrap();
        drop(running_dev(folder.path()));

        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }

    #[test]
    fn the_file_of_a_killed_dev_is_not_used_while_the_next_one_starts() {
        let folder = tempfile::tempdir().unwrap();
        hub_platform::create_fifo(&folder.path().join(PIPE)).unwrap();
        fs::write(folder.path().join(FILE), serde_json::to_vec(&hub()).unwrap()).unwrap();
        assert_eq!(token(folder.path(), NODE).unwrap(), None);

        let _next = DiscoveryFiles::begin(folder.path().to_owned()).unwrap();
        let error = token(folder.path(), NODE).unwrap_err();
        assert_eq!(error.to_string(), "`message-hub dev` is still starting");
    }

    #[test]
    fn a_second_dev_leaves_the_clients_to_the_first() {
        let folder = tempfile::tempdir().unwrap();
        let _first = running_dev(folder.path());

        assert!(DiscoveryFiles::begin(folder.path().to_owned()).is_err());
        assert_eq!(token(folder.path(), NODE).unwrap().as_deref(), Some("secret"));
    }
}
