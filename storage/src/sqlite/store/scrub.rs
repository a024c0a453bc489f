//! Repairs isolated damage in the background. The search runs soon after the start or a snapshot, and then
//! once a day. Indexes that have lost entries are rebuilt from their tables. A damaged message is fetched
//! from another node. A damaged page, or a damaged row of an open message, stops the node.

use std::time::Duration;

use futures::FutureExt as _;
use hub_core::id::MessageId;
use tokio_util::sync::CancellationToken;

use super::Inner;
use crate::sqlite::error::DbError;
use crate::sqlite::read::Reader;

/// Interval between two full searches.
const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Backoff before asking again for a message that no other node could provide.
const FETCH_BACKOFF: Duration = Duration::from_secs(10);

/// Time limit for making a repaired message due.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until `stop`.
pub(super) async fn run(inner: &Inner, stop: &CancellationToken) {
    let reader = &inner.ports.reader;
    let work = async {
        loop {
            tokio::select! {
                () = reader.replaced() => {}
                () = search(reader).then(|()| tokio::time::sleep(SCRUB_INTERVAL)) => {}
            }
        }
    };
    let messages = async {
        loop {
            for id in reader.damaged().wait_for_any().await {
                repair_message(inner, id).await;
            }
            if !reader.damaged().is_empty() {
                tokio::time::sleep(FETCH_BACKOFF).await;
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
        () = messages => {}
    }
}

async fn repair_message(inner: &Inner, id: MessageId) {
    let reader = &inner.ports.reader;
    match inner.ports.replicas.fetch(id).await {
        Some(replica) => match reader.replace(&replica).await {
            Ok(()) => tracing::info!(%id, "replaced the damaged copy with that of another node"),
            Err(error) => return tracing::warn!(%id, %error, "cannot replace the damaged copy"),
        },
        // Its id may have been restored, or the message deleted.
        None => match reader.recheck(id).await {
            Ok(()) => tracing::info!(%id, "this node no longer has a damaged copy of the message"),
            Err(error) => return tracing::debug!(%id, %error, "no other node has sent a copy"),
        },
    }
    inner.resume_postponed(id, inner.ports.clock.instant() + RESUME_TIMEOUT).await;
}

async fn search(reader: &Reader) {
    let Err(error) = scrub(reader).await else { return };
    tracing::error!(%error, "cannot search the message database for damage");

    if matches!(error, DbError::Corrupt(_))
        && reader.damage().is_none()
        && let Err(error) = reader.check_pages().await
    {
        tracing::error!(%error, "the check of the whole message database has failed");
    }
}

async fn scrub(reader: &Reader) -> Result<(), DbError> {
    reader.check_deliveries().await?;
    reader.scrub_keys().await?;
    for index in reader.incomplete_indexes().await? {
        tracing::error!(
            index = index.name,
            "an index of the message database has lost entries and is being rebuilt"
        );
        reader.rebuild(index).await?;
    }
    reader.scrub_messages().await?;
    reader.scrub_pages().await
}
