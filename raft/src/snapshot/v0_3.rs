//! Sends a snapshot to a follower of version 0.3: in one call, which begins with the checksum.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use hub_core::port::SnapshotReader;
use tonic::Status;
use tonic::transport::Channel;

use super::PEER_TIMEOUT;
use super::sender::{TransferError, read_chunk};
use crate::proto as pb;
use crate::proto::raft_client::RaftClient;
use crate::proto::snapshot_part::Part;

const PART_BYTES: usize = 512 << 10;
/// The call shows no progress during the install, so its time limit assumes this rate.
const MIN_BYTES_PER_SECOND: u64 = 2 << 20;

pub(super) async fn send(
    channel: Channel,
    mut header: pb::SnapshotHeader,
    reader: Arc<dyn SnapshotReader>,
    on_progress: impl Fn(u64) + Send + 'static,
) -> Result<pb::Vote, TransferError> {
    let timeout = PEER_TIMEOUT + Duration::from_secs(header.bytes / MIN_BYTES_PER_SECOND);
    let offsets = (0..header.bytes).step_by(PART_BYTES);
    for offset in offsets.clone() {
        header.crc32c = crc32c::crc32c_append(header.crc32c, &read_chunk(&reader, offset, PART_BYTES).await?);
    }

    // The connection may keep the stream after this call has ended, and must not pin the state then. The follower notices a
    // missing part.
    let source = Arc::downgrade(&reader);
    let data = stream::iter(offsets).filter_map(move |offset| {
        let reader = source.upgrade().inspect(|_| on_progress(offset));
        async move {
            let read = read_chunk(&reader?, offset, PART_BYTES).await;
            read.inspect_err(|error| tracing::error!(%error, "cannot read the snapshot")).ok().map(Part::Data)
        }
    });
    let parts = stream::iter([Part::Header(header)])
        .chain(data)
        .map(|part| pb::SnapshotPart { part: Some(part) })
        .boxed();

    let mut client = RaftClient::new(channel);
    let reply = tokio::time::timeout(timeout, client.snapshot(parts).boxed())
        .await
        .map_err(|_| TransferError::Timeout)??;
    Ok(reply.into_inner().vote.ok_or_else(|| Status::internal("its reply has no vote"))?)
}
