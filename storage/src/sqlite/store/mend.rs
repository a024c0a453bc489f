//! Repairs isolated damage in the background. The search runs soon after the start and then once a day. Indexes that have
//! lost entries are rebuilt from their tables. A damaged message is fetched from another node. A damaged row of an open
//! message stops the node.

use std::time::Duration;

use hub_core::id::MessageId;
use tokio_util::sync::CancellationToken;

use super::Inner;
use crate::sqlite::fault::Fault;
use crate::sqlite::read::Reader;

/// Interval between two full searches.
const AGAIN: Duration = Duration::from_secs(24 * 3600);

/// Pause before asking again for a message that no other node could provide.
const PAUSE: Duration = Duration::from_secs(10);

/// Time limit for making a repaired message due.
const RESUME: Duration = Duration::from_secs(10);

/// Runs until `stop`.
pub(super) async fn run(inner: &Inner, stop: &CancellationToken) {
    let reader = &inner.ports.reader;
    let work = async {
        loop {
            if let Err(fault) = mend(reader).await {
                tracing::error!(error = %fault, "cannot search the message database for damage");
            }
            tokio::time::sleep(AGAIN).await;
        }
    };
    let messages = async {
        loop {
            for id in reader.damaged().some().await {
                mend_message(inner, id).await;
            }
            if !reader.damaged().is_empty() {
                tokio::time::sleep(PAUSE).await;
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
        () = messages => {}
    }
}

async fn mend_message(inner: &Inner, id: MessageId) {
    let reader = &inner.ports.reader;
    match inner.ports.copies.copy(id).await {
        Some(copy) => match reader.replace(&copy).await {
            Ok(()) => tracing::info!(%id, "replaced the damaged copy with that of another node"),
            Err(error) => return tracing::warn!(%id, %error, "cannot replace the damaged copy"),
        },
        // Its id may have been restored, or the message deleted.
        None => match reader.recheck(id).await {
            Ok(()) => tracing::info!(%id, "this node no longer has a damaged copy of the message"),
            Err(error) => return tracing::debug!(%id, %error, "no other node has sent a copy"),
        },
    }
    inner.resume(id, inner.ports.clock.instant() + RESUME).await;
}

async fn mend(reader: &Reader) -> Result<(), Fault> {
    reader.inspect_open().await?;
    reader.mend_keys().await?;
    for index in reader.lacking_indexes().await? {
        tracing::error!(
            index = index.name,
            "an index of the message database has lost entries and is being rebuilt"
        );
        reader.rebuild(index).await?;
    }
    reader.look_through().await
}
