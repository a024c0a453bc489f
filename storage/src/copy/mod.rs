//! Moves the messages, audit log and ended transactions of an embedded store into Postgres. Each part is
//! written together with a progress mark, so an interrupted copy can resume.
//!
//! [`sqlite::Export`](crate::sqlite::Export) reads, and [`postgres::Import`](crate::postgres::Import) writes.
//! [`run`] copies all rows. The caller must then make the source durably unusable, and only after that call
//! [`Import::finish`](crate::postgres::Import::finish), so that a hub never finds both usable.

mod progress;
mod rows;

pub use progress::{CopyProgress, Origin, SourceTotals};
pub(crate) use rows::{Batch, CumulativeTotals, DeliveryState, StoredKey, StoredMessage};

use crate::postgres::{Import, ImportError};
use crate::sqlite::{DbError, Export};

/// Why a copy stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source cannot be read.
    #[error("cannot read the messages of the node")]
    Source(#[from] DbError),
    /// The database failed or refused.
    #[error(transparent)]
    Target(#[from] ImportError),
}

/// Copies the missing rows and checks that everything has arrived. `report_progress` is called after each
/// part.
///
/// # Errors
/// Reading or writing failed. The parts already written stay, and the next run resumes after them.
pub async fn run(
    source: &mut Export,
    target: &mut Import,
    mut report_progress: impl FnMut(&CopyProgress) + Send,
) -> Result<CopyProgress, Error> {
    report_progress(&target.progress());
    let mut batch = source.messages(target.progress().seq).await?;
    while let Some(last) = batch.messages.last() {
        let after = last.seq;
        let (written, next) = tokio::join!(target.write(&batch), source.messages(after));
        written?;
        report_progress(&target.progress());
        batch = next?;
    }
    let mut keys = source.keys_from(target.progress().keys_read).await?;
    while !keys.is_empty() {
        let (written, next) = tokio::join!(target.write_keys(&keys), source.next_keys());
        written?;
        report_progress(&target.progress());
        keys = next?;
    }
    // These writes are idempotent, so there is no progress to resume from.
    let mut audits = source.audits(None).await?;
    while let Some(last) = audits.last() {
        let after = last.id;
        let (written, next) = tokio::join!(target.write_audits(&audits), source.audits(Some(after)));
        written?;
        audits = next?;
    }
    let mut ended = source.archived(None).await?;
    while let Some(last) = ended.last() {
        let after = last.id;
        let (written, next) = tokio::join!(target.write_archived(&ended), source.archived(Some(after)));
        written?;
        ended = next?;
    }
    let intact = source.intact_totals(target.progress()).await?;
    target.complete(&source.cumulative_totals().await?, &intact).await?;
    Ok(target.progress())
}
