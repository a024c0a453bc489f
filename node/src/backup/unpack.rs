//! Unpacks the parts of a backup into folders where the groups find them.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hub_core::control::{Machine, RestoreParams, State};
use hub_core::error::{Code, code};
use hub_core::history::MIN_HISTORY;
use hub_core::id::{NodeId, ServiceName};
use hub_core::port::{AppliedMark, DeliverySlots, Group, SnapshotFile, StateMachine, StateMachineError};
use hub_raft::{MemoryOptions, with_single_member};
use hub_storage::sqlite::{self, Feed, Reader};

use super::file::read;
use super::format::{Header, Item, Part};
use crate::error::CodedError;

/// Connections that count messages.
const READ_CONNECTIONS: u32 = 1;

/// Starts no delivery while a backup is unpacked.
struct NoSlots;

impl DeliverySlots for NoSlots {
    fn try_reserve(&self, _: &ServiceName, _: u64) -> Option<Duration> {
        None
    }

    fn release(&self, _: &ServiceName) {}
}

/// The parts as files, each in `FOLDER/GROUP/copies`, which a group empties when it opens.
pub(super) struct Unpacked {
    pub(super) header: Header,
    parts: Vec<(Group, SnapshotFile)>,
}

fn io_error(path: &Path) -> impl Fn(std::io::Error) -> CodedError {
    let path = path.to_owned();
    move |error| {
        CodedError::new(Code::of_io(&error), format!("cannot write {}", path.display())).with_source(error)
    }
}

/// A part that is being written.
struct PartWriter {
    file: File,
    part: Part,
    path: PathBuf,
    crc32c: u32,
}

impl PartWriter {
    fn begin(folder: &Path, part: Part) -> Result<Self, CodedError> {
        let dir = folder.join(Group::from(part.name).into_str()).join("copies");
        std::fs::create_dir_all(&dir).map_err(io_error(&dir))?;
        let path = dir.join("restore");
        let file = File::create(&path).map_err(io_error(&path))?;
        Ok(Self { file, part, path, crc32c: 0 })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), CodedError> {
        self.crc32c = crc32c::crc32c_append(self.crc32c, bytes);
        self.file.write_all(bytes).map_err(io_error(&self.path))
    }

    fn finish(self) -> (Group, SnapshotFile) {
        let mark = self.part.applied();
        let bytes = self.part.bytes;
        (self.part.name.into(), SnapshotFile { path: self.path, mark, bytes, crc32c: self.crc32c })
    }
}

/// Writes each part into a file of its own under `folder`. Do not use these files before this returns.
/// Blocks.
pub(super) fn unpack(backup: &File, folder: &Path) -> Result<Unpacked, CodedError> {
    let mut parts = Vec::new();
    let mut writing = None::<PartWriter>;
    let header = read(backup, |item| match item {
        Item::Header(_) => Ok(()),
        Item::Part(part) => {
            parts.extend(writing.take().map(PartWriter::finish));
            writing = Some(PartWriter::begin(folder, part)?);
            Ok(())
        }
        // The decoder gives no data without a part.
        Item::Data(bytes) => writing.as_mut().map_or(Ok(()), |writing| writing.write(&bytes)),
    })?;
    parts.extend(writing.map(PartWriter::finish));
    Ok(Unpacked { header, parts })
}

impl Unpacked {
    fn take(&mut self, group: Group) -> Option<SnapshotFile> {
        let index = self.parts.iter().position(|(found, _)| *found == group)?;
        Some(self.parts.swap_remove(index).1)
    }

    /// The control state, the last log entry that it includes, and the node that it now belongs to. With
    /// `restore`, it becomes the first state of a new cluster; otherwise it stays as it was, and the node
    /// is 0.
    pub(super) async fn open_control(
        &mut self,
        folder: &Path,
        restore: Option<&RestoreParams>,
    ) -> Result<(State, AppliedMark, NodeId), CodedError> {
        let file = self
            .take(Group::Control)
            .ok_or_else(|| CodedError::new(code::BACKUP_UNUSABLE, "the backup holds no control state"))?;
        let dir = folder.join(Group::Control.into_str()).join("snapshot");
        let (mut machine, view) = MemoryOptions { dir }.build::<Machine>()?;
        machine.install(file).await.map_err(state_machine_error)?;
        let node = match restore {
            None => NodeId(0),
            Some(restore) => {
                let node = machine.change(|machine| machine.restored(restore));
                let applied = machine.applied();
                make_sole_member(&mut machine, &applied, node).await?;
                node
            }
        };
        Ok((view.view(), machine.applied(), node))
    }

    /// The messages, if they are in the backup, and the last log entry that they include. `alone` is the only
    /// node of a new cluster, if they are for one.
    pub(super) async fn open_messages(
        &mut self,
        folder: &Path,
        control: &State,
        alone: Option<NodeId>,
    ) -> Result<Option<(Reader, AppliedMark)>, CodedError> {
        let Some(file) = self.take(Group::Messages) else { return Ok(None) };
        let folder = folder.join(Group::Messages.into_str()).join("db");
        let feed = Feed::new(alone.unwrap_or_default(), Arc::new(NoSlots));
        let mut machine = sqlite::Options { folder, readers: READ_CONNECTIONS }.open(feed).await?;
        machine.install(file).await.map_err(state_machine_error)?;
        if let Some(node) = alone {
            if self.header.hub.starts_with("0.4.") {
                let needed = sqlite::NeededHistory {
                    since: self.header.cluster_time().minus(MIN_HISTORY),
                    referenced: control.referenced_messages(),
                    backfills: Vec::new(),
                };
                machine.mark_omitted_history(&needed).await?;
            }
            let applied = machine.applied();
            make_sole_member(&mut machine, &applied, node).await?;
        }
        Ok(Some((machine.reader(), machine.applied())))
    }
}

/// Makes `node` the only member that the state knows, and makes the whole state durable. `applied` is its
/// last log entry.
pub(super) async fn make_sole_member<M: StateMachine>(
    machine: &mut M,
    applied: &AppliedMark,
    node: NodeId,
) -> Result<(), CodedError> {
    let mark = with_single_member(applied, node).map_err(|error| {
        CodedError::new(code::BACKUP_UNUSABLE, "a part does not say which log entry it ends with")
            .with_source(error)
    })?;
    machine.apply(Vec::new(), mark.clone()).await.map_err(state_machine_error)?;
    if machine.checkpoint().await.map_err(state_machine_error)? == Some(mark) {
        return Ok(());
    }
    Err(CodedError::new(code::INTERNAL, "the restored state is not durable"))
}

fn state_machine_error(error: StateMachineError) -> CodedError {
    let code = match &error {
        StateMachineError::Corrupt(_) => code::BACKUP_UNUSABLE,
        StateMachineError::Io { .. } => code::IO,
    };
    CodedError::new(code, "the content of the backup cannot be opened").with_source(error)
}
