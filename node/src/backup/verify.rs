//! `backup verify`: reads a whole backup, and opens its content in a temporary folder, as a restore would.

use std::fs::File;
use std::path::{Path, PathBuf};

use hub_core::error::Code;
use hub_core::message::Status;

use super::file::check;
use super::format::Header;
use super::unpack::unpack;
use crate::error::CodedError;

/// The content of a backup.
#[derive(Clone, Debug)]
pub struct Summary {
    pub header: Header,
    pub services: usize,
    /// Nodes of the cluster at that time.
    pub nodes: usize,
    /// Transactions that had not ended.
    pub open_transactions: u64,
    /// Sagas that had not ended.
    pub open_sagas: usize,
    pub schedules: usize,
    /// The number of messages by status; `None` if a database stores them.
    pub messages: Option<Vec<(Status, u64)>>,
}

/// A temporary folder, removed when this is dropped.
struct ScratchDir(PathBuf);

impl ScratchDir {
    /// Makes it in `dir`, for this user alone: a backup holds secrets.
    fn create(dir: &Path) -> Result<Self, CodedError> {
        use std::os::unix::fs::DirBuilderExt as _;
        let path = dir.join(format!(".message-hub-verify-{}", std::process::id()));
        let made = std::fs::DirBuilder::new().mode(0o700).create(&path);
        made.map_err(|error| {
            CodedError::new(Code::of_io(&error), format!("cannot create {}", path.display()))
                .with_source(error)
        })?;
        Ok(Self(path))
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            tracing::warn!(folder = %self.0.display(), %error, "remove this folder: it holds a copy of the backup");
        }
    }
}

/// Checks every byte of the backup, and opens its content. `scratch` needs as much room as the backup.
///
/// # Errors
/// The backup is incomplete or cannot be opened, or the disk fails.
pub async fn verify(backup: &File, scratch: &Path) -> Result<Summary, CodedError> {
    check(backup)?;
    let scratch = ScratchDir::create(scratch)?;
    let mut unpacked = unpack(backup, &scratch.0)?;
    let (state, ..) = unpacked.open_control(&scratch.0, None).await?;
    let messages = match unpacked.open_messages(&scratch.0, &state, None).await? {
        Some((reader, _)) => Some(reader.counts().await?),
        None => None,
    };
    Ok(Summary {
        header: unpacked.header,
        services: state.services.len(),
        nodes: state.members.len(),
        open_transactions: state.transactions.open(),
        open_sagas: state.sagas.open().len(),
        schedules: state.schedules.len(),
        messages,
    })
}
