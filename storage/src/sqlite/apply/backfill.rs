//! Records the copies that backfills have made.

use hub_core::id::{MessageId, ServiceName};
use hub_core::topic::add_subscriber;

use super::applier::Applier;
use crate::sqlite::error::DbError;
use crate::sqlite::table::attempts;

impl Applier<'_> {
    pub(super) async fn record_copy(
        &mut self,
        publication: MessageId,
        subscriber: &ServiceName,
    ) -> Result<(), DbError> {
        self.upgrade_to_v0_4().await?;
        self.flush().await?;

        let mut session = self.connection.transaction().await?;
        let fan_out = attempts::find_last(session.sql(), &[publication]).await?.remove(&publication);
        let Some(attempt) = fan_out.and_then(|attempt| add_subscriber(&attempt, subscriber)) else {
            return Ok(());
        };

        attempts::upsert(session.sql(), &[(publication, attempt)]).await?;
        self.set.mark_written(publication);
        Ok(())
    }
}
