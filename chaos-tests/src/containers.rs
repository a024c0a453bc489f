//! A cluster as it is deployed: three containers of the project's image, with PostgreSQL, RabbitMQ and Redis
//! on one network.

use std::fs::{self, OpenOptions};
use std::io::Write;

use hub_test_servers::{HubContainer, HubSpec, Network};

use crate::client::{Client, SECRET_KEY};
use crate::cluster::{Cluster, RestEndpoint};
use crate::node::MIN_FREE_PERCENT;
use crate::program;
use crate::servers::Servers;
use crate::test_dir::TestDir;

impl RestEndpoint for HubContainer {
    fn rest_url(&self) -> anyhow::Result<String> {
        Ok(self.url())
    }
}

impl Cluster<HubContainer> {
    /// Adds the servers to the network, and starts three nodes on it. Does not wait until they are
    /// [ready](Self::ready), so that the caller can save their logs if they never are.
    ///
    /// # Errors
    /// The image cannot be built, or a container cannot be started.
    pub async fn in_containers(network: &Network, servers: &Servers) -> anyhow::Result<Self> {
        let spec = HubSpec {
            image: program::image()?,
            network: network.clone(),
            hosts: (1..=3).map(|number| format!("node-{number}")).collect(),
            environment: vec![
                ("SECRET_KEY", SECRET_KEY.to_owned()),
                ("DATABASE_URL", servers.postgres.join(network).await?),
                ("RABBITMQ_URL", servers.rabbitmq()?.join(network).await?),
                ("REDIS_URL", servers.redis()?.join(network).await?),
                ("ALLOWED_TARGETS", format!("{}/32", network.gateway())),
                // A fault between a node and its target should not hold messages back for a minute.
                ("CIRCUIT_BREAKER_TIMEOUT", "1s".to_owned()),
                // The machine's disk may be nearly full.
                (MIN_FREE_PERCENT, "0".to_owned()),
            ],
        };

        let mut nodes = Vec::new();
        for host in &spec.hosts {
            nodes.push(HubContainer::launch(&spec, host).await?);
        }
        Ok(Self { nodes, client: Client::new("sender")? })
    }
}

/// Appends a container's output to its node's log in the test's folder, which outlives the container.
///
/// # Errors
/// The engine or the file system refuses.
pub async fn save_log(node: &HubContainer, dir: &TestDir) -> anyhow::Result<()> {
    let home = dir.path().join(node.host());
    fs::create_dir_all(&home)?;

    let mut log = OpenOptions::new().create(true).append(true).open(home.join("node.log"))?;
    Ok(log.write_all(&node.log().await?)?)
}
