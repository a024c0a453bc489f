//! What the faults act on: three nodes, a proxy in front of each, and their servers.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::node::Node;
use hub_chaos_tests::proxy::FaultProxy;
use hub_chaos_tests::servers::{ServerSet, Servers};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{shim, wait};

use super::plan::{Role, Store};

pub(super) const NODES: usize = 3;

/// Everything ages within minutes, so that deletions, purges and snapshots meet the faults.
const SETTINGS: [&str; 6] = [
    // No node may be frozen for longer: it could store a copy again that has been deleted meanwhile.
    "messages.retention=60s",
    "messages.key_retention=5m",
    "raft.log_bytes=16MiB",
    // To drop old entries, a node pads its log to a whole file. Doing that every minute would be most of its
    // work.
    "raft.log_age=10m",
    // A leader that was elected after an emptied node has joined leaves the former member to this timeout.
    "raft.remove_dead_after=45s",
    // Nobody reaches this limit, but it makes the nodes count every message, with servers in Redis.
    "limits.caller_per_second=100000",
];

/// Whether PostgreSQL can remove dead rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Vacuum {
    Free,
    /// By a prepared transaction, which outlives the restarts of the server, unlike a session.
    HeldBack,
}

pub(super) struct Stage {
    pub(super) cluster: Cluster,
    /// One for each node.
    pub(super) proxies: Vec<FaultProxy>,
    pub(super) servers: Option<Servers>,
    postgres_proxy: Option<FaultProxy>,
    vacuum: Vacuum,
}

impl Stage {
    pub(super) async fn start(dir: &TestDir, store: Store, vacuum: Vacuum) -> anyhow::Result<Self> {
        let servers = match store {
            Store::BuiltIn => None,
            Store::Servers => Some(Box::pin(Servers::launch(ServerSet::Everything)).await?),
        };

        if let (Some(Servers { postgres, .. }), Vacuum::HeldBack) = (&servers, vacuum) {
            postgres.sql("ALTER SYSTEM SET max_prepared_transactions = 1").await?;
            postgres.restart().await?;
            postgres.sql("BEGIN; SELECT txid_current(); PREPARE TRANSACTION 'forgotten'").await?;
        }

        let (postgres_proxy, database_url) = servers
            .as_ref()
            .map(|servers| FaultProxy::to_server(servers.postgres.port(), &servers.postgres.url()))
            .unzip();
        let library = shim::compile(dir.path())?;
        let (mut nodes, mut proxies) = (Vec::new(), Vec::new());
        for number in 1..=NODES {
            let proxy = FaultProxy::to(number.try_into()?);
            proxy.set_delay(Duration::ZERO);

            let mut node = Node::new(number, &library, dir.path(), &SETTINGS)?;
            node.set_env("MESSAGE_HUB_RAFT__ADVERTISE", &proxy.address().to_string());
            for (name, value) in servers.iter().flat_map(Servers::environment) {
                node.set_env(name, &value);
            }
            if let Some(url) = &database_url {
                node.set_env("DATABASE_URL", url);
            }
            nodes.push(node);
            proxies.push(proxy);
        }
        Ok(Self { cluster: Cluster::from_nodes(nodes).await?, proxies, servers, postgres_proxy, vacuum })
    }

    pub(super) fn postgres_proxy(&self) -> anyhow::Result<&FaultProxy> {
        self.postgres_proxy.as_ref().context("the store is built in")
    }

    /// The index of the node that has this role now.
    pub(super) async fn find(&self, role: Role) -> anyhow::Result<usize> {
        let leader = match (role, &self.servers) {
            (Role::ControlLeader, _) | (_, Some(_)) => self.cluster.control_leader().await?,
            _ => self.cluster.messages_leader().await?,
        };
        Ok(if let Role::Follower(places) = role { (leader + places) % NODES } else { leader })
    }

    /// Starts a node's process. If it has no data, it joins the others, and never founds a cluster.
    pub(super) fn launch(&mut self, node: usize) -> anyhow::Result<()> {
        let peers: Vec<_> = others(node).map(|other| self.proxies[other].address().to_string()).collect();
        let joins: Vec<_> = peers.iter().flat_map(|peer| ["--join", peer]).collect();
        self.proxies[node].set_refusing(false);
        self.cluster.nodes[node].launch(&joins)
    }

    /// Waits until all nodes are ready and vote, and the predecessor of an emptied one is gone.
    pub(super) async fn recover(&mut self) -> anyhow::Result<()> {
        for node in &mut self.cluster.nodes {
            node.wait_until_listening().await?;
        }
        self.cluster.ready().await?;
        wait::until("the cluster has no former member", READY_TIMEOUT, async || {
            Ok((self.cluster.view(0).await?.nodes.len() == NODES).then_some(()))
        })
        .await
    }

    /// Proves that the transaction has become old enough for the nodes to use floors.
    pub(super) async fn ensure_vacuum_was_held_back(&self) -> anyhow::Result<()> {
        if let (Some(servers), Vacuum::HeldBack) = (&self.servers, self.vacuum) {
            let age = servers.postgres.sql("SELECT age(transaction) FROM pg_prepared_xacts").await?;
            anyhow::ensure!(age.parse::<u64>()? > 2_000, "vacuum was held back by only {age} transactions");
        }
        Ok(())
    }

    pub(super) fn ensure_no_panic(&self) -> anyhow::Result<()> {
        for node in &self.cluster.nodes {
            anyhow::ensure!(!node.log()?.contains("panicked"), "node {} has panicked", node.number());
        }
        Ok(())
    }
}

/// The indexes of all nodes but this one.
pub(super) fn others(node: usize) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |other| *other != node)
}
