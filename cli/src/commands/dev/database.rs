//! The copy of the control state that a temporary cluster of `dev` or `bench` writes to its database. It has
//! to go with the cluster, or the next one would refuse that database.

use std::time::Duration;

use hub_devtools::dev_cluster::DevCluster;
use hub_node::database::coded_error;
use hub_storage::postgres::Takeover;
use message_hub_client::source;
use secrecy::SecretString;
use uuid::Uuid;

use crate::Failure;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The copy of one cluster.
pub(crate) struct TemporaryCopy {
    database: Takeover,
    cluster: Uuid,
}

impl TemporaryCopy {
    /// `None` unless the nodes have a database in their `environment`.
    pub(crate) fn of(
        cluster: &DevCluster,
        environment: &[(impl AsRef<str>, SecretString)],
    ) -> Result<Option<Self>, Failure> {
        let Some((_, url)) = environment.iter().find(|(name, _)| name.as_ref() == "DATABASE_URL") else {
            return Ok(None);
        };
        let database = Takeover::new(url.clone()).map_err(coded_error)?;
        Ok(Some(Self { database, cluster: cluster.id().map_err(Failure::failed)? }))
    }

    /// Deletes it. The nodes must have ended.
    pub(crate) async fn discard(self) -> Result<(), Failure> {
        Ok(self.database.discard(self.cluster, source::instant() + TIMEOUT).await.map_err(coded_error)?)
    }
}
