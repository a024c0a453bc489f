//! Records the copies that backfills have made.

use hub_core::topic::add_subscriber;

use super::applier::Applier;
use crate::sqlite::error::DbError;
use crate::sqlite::table::attempts;

impl Applier<'_> {
    /// Adds the subscribers that the entry has named to their publications' records. A backfill names
    /// hundreds in each entry.
    pub(super) async fn write_recorded_copies(&mut self) -> Result<(), DbError> {
        let copies = std::mem::take(&mut self.recorded_copies);
        if copies.is_empty() {
            return Ok(());
        }
        self.upgrade_to_v0_4().await?;
        self.flush().await?;

        let mut session = self.connection.transaction().await?;
        let publications: Vec<_> = copies.iter().map(|(publication, _)| *publication).collect();
        let mut fan_outs = attempts::find_last(session.sql(), &publications).await?;

        for (publication, subscriber) in &copies {
            let Some(fan_out) = fan_outs.get_mut(publication) else { continue };
            if let Some(extended) = add_subscriber(fan_out, subscriber) {
                *fan_out = extended;
                self.set.mark_written(*publication);
            }
        }
        attempts::upsert(session.sql(), &Vec::from_iter(fan_outs)).await
    }
}
