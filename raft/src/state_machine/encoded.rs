//! One interface for every machine, which takes and returns bytes. So the consensus layer is compiled once,
//! instead of once for each type of machine.

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hub_core::codec::{CodecError, Reply, decode_batch, decoded_batch_size};
use hub_core::port::{
    AppliedMark, Checkpoint, Entry, PendingSnapshot, SnapshotFile, StateMachine, StateMachineError,
};
use hub_core::replica::ReplicaHash;
use hub_core::time::Timestamp;

use crate::type_config::Replies;

/// One committed log entry.
pub(crate) struct EncodedEntry {
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// The output of `encode_batch`; `None` for an entry of the consensus layer itself.
    pub(crate) commands: Option<Bytes>,
    /// Whether a caller waits for the replies.
    pub(crate) wants_replies: bool,
}

/// The results of a batch of entries.
pub(crate) struct ApplyOutput {
    /// The replies to each entry; empty if no caller waits for them.
    pub(crate) replies: Vec<Replies>,
    /// Commands that were skipped as ignorable.
    pub(crate) skipped: u64,
}

/// Why entries could not be applied.
pub(crate) enum ApplyError {
    Unreadable {
        index: u64,
        error: CodecError,
    },
    Failed(StateMachineError),
    /// The machine broke its contract.
    ReplyCountMismatch(&'static str),
}

/// The `StateMachine` port without its type parameters.
pub(crate) trait EncodedMachine: Send {
    fn applied(&self) -> AppliedMark;
    fn max_batch_bytes(&mut self) -> BoxFuture<'_, usize>;
    fn decoded_size(&self, commands: Bytes) -> usize;
    fn apply(
        &mut self,
        entries: Vec<EncodedEntry>,
        mark: AppliedMark,
    ) -> BoxFuture<'_, Result<ApplyOutput, ApplyError>>;
    fn hashes(&self) -> &[ReplicaHash];
    fn begin_checkpoint(&mut self) -> BoxFuture<'_, Result<Checkpoint, StateMachineError>>;
    fn snapshot(&self) -> PendingSnapshot;
    fn install(&mut self, file: SnapshotFile) -> BoxFuture<'_, Result<(), StateMachineError>>;
    fn close(&mut self) -> BoxFuture<'_, Result<(), StateMachineError>>;
}

/// Decodes commands for `M` and encodes its replies.
pub(crate) struct Encoded<M>(pub(crate) M);

/// Decodes an entry for the machine. The flags mark the commands that were skipped.
fn decode<M: StateMachine>(entry: EncodedEntry) -> Result<(Entry<M::Command>, Vec<bool>), ApplyError> {
    let EncodedEntry { index, term, commands, .. } = entry;
    let Some(bytes) = commands else {
        return Ok((Entry { index, term, now: Timestamp::EPOCH, commands: Vec::new() }, Vec::new()));
    };
    let batch = decode_batch::<M::Command>(bytes).map_err(|error| ApplyError::Unreadable { index, error })?;
    let skipped = batch.commands.iter().map(Option::is_none).collect();
    let commands = batch.commands.into_iter().flatten().collect();
    Ok((Entry { index, term, now: batch.now, commands }, skipped))
}

/// Inserts the replies to skipped commands at their original positions.
fn merge_skipped_replies<R: Reply>(skipped: &[bool], replies: Vec<R>) -> Replies {
    let mut replies = replies.into_iter();
    skipped
        .iter()
        .filter_map(|skipped| if *skipped { Some(R::skipped()) } else { replies.next() })
        .map(|reply| Bytes::from(reply.encode()))
        .collect()
}

impl<M: StateMachine> Encoded<M> {
    async fn apply_all(
        &mut self,
        encoded: Vec<EncodedEntry>,
        mark: AppliedMark,
    ) -> Result<ApplyOutput, ApplyError> {
        let mut entries = Vec::with_capacity(encoded.len());
        let mut wanted = Vec::with_capacity(encoded.len());
        for entry in encoded {
            let is_wanted = entry.wants_replies;
            let (entry, skipped) = decode::<M>(entry)?;
            wanted.push((entry.commands.len(), skipped, is_wanted));
            entries.push(entry);
        }
        let responses = self.0.apply(entries, mark).await.map_err(ApplyError::Failed)?;
        if responses.len() != wanted.len() {
            let text = "state machine returned the wrong number of entries";
            return Err(ApplyError::ReplyCountMismatch(text));
        }
        let mut output = ApplyOutput { replies: Vec::with_capacity(responses.len()), skipped: 0 };
        for ((commands, skipped, is_wanted), replies) in wanted.into_iter().zip(responses) {
            if replies.len() != commands {
                let text = "state machine returned the wrong number of replies";
                return Err(ApplyError::ReplyCountMismatch(text));
            }
            output.skipped += skipped.iter().filter(|skipped| **skipped).count() as u64;
            output.replies.push(if is_wanted {
                merge_skipped_replies(&skipped, replies)
            } else {
                Replies::new()
            });
        }
        Ok(output)
    }
}

impl<M: StateMachine> EncodedMachine for Encoded<M> {
    fn applied(&self) -> AppliedMark {
        self.0.applied()
    }

    fn max_batch_bytes(&mut self) -> BoxFuture<'_, usize> {
        self.0.max_batch_bytes().boxed()
    }

    fn decoded_size(&self, commands: Bytes) -> usize {
        decoded_batch_size::<M::Command>(commands)
    }

    fn apply(
        &mut self,
        entries: Vec<EncodedEntry>,
        mark: AppliedMark,
    ) -> BoxFuture<'_, Result<ApplyOutput, ApplyError>> {
        self.apply_all(entries, mark).boxed()
    }

    fn hashes(&self) -> &[ReplicaHash] {
        self.0.hashes()
    }

    fn begin_checkpoint(&mut self) -> BoxFuture<'_, Result<Checkpoint, StateMachineError>> {
        self.0.begin_checkpoint().boxed()
    }

    fn snapshot(&self) -> PendingSnapshot {
        self.0.snapshot()
    }

    fn install(&mut self, file: SnapshotFile) -> BoxFuture<'_, Result<(), StateMachineError>> {
        self.0.install(file).boxed()
    }

    fn close(&mut self) -> BoxFuture<'_, Result<(), StateMachineError>> {
        self.0.close().boxed()
    }
}
