//! A cluster of real nodes: local processes, or containers.

use std::time::Duration;

use anyhow::Context;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::Client;
use crate::node::Node;
use crate::test_dir::TestDir;
use crate::{shim, wait};

/// Time limit until a started or changed cluster is complete again.
pub const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// `GET /api/v1/cluster`, with the fields that tests read.
#[derive(Clone, Debug, Deserialize)]
pub struct ClusterView {
    /// The node that answered.
    pub node_id: u64,
    pub groups: Groups,
    pub nodes: Vec<Member>,
}

/// The groups of a node.
#[derive(Clone, Debug, Deserialize)]
pub struct Groups {
    /// Members and services.
    pub control: Group,
    /// The message store; `None` if a database stores the messages.
    messages: Option<Group>,
}

impl Groups {
    /// The message store.
    ///
    /// # Errors
    /// A database stores the messages.
    pub fn messages(&self) -> anyhow::Result<&Group> {
        self.messages.as_ref().context("a database stores the messages")
    }

    fn all(&self) -> impl Iterator<Item = &Group> {
        std::iter::once(&self.control).chain(&self.messages)
    }
}

/// A group, as seen by the node that answered.
#[derive(Clone, Debug, Deserialize)]
pub struct Group {
    /// The leader, if known.
    pub leader: Option<u64>,
    #[serde(default)]
    pub term: u64,
    /// Index of the last log entry.
    pub last_log_index: u64,
    /// Index of the last entry that the node has applied.
    pub applied_index: u64,
    /// Index of the last entry deleted from its log.
    pub purged_index: u64,
    /// Index of its last snapshot or checkpoint.
    pub snapshot_index: u64,
    pub voters: Vec<u64>,
    /// On the leader: the followers that are behind.
    #[serde(default)]
    pub catching_up: Vec<CatchUp>,
}

/// A follower that is behind.
#[derive(Clone, Debug, Deserialize)]
pub struct CatchUp {
    /// The size of its snapshot.
    pub snapshot_bytes: u64,
    /// How much of that it has.
    pub sent_bytes: u64,
}

/// A node of the cluster.
#[derive(Clone, Debug, Deserialize)]
pub struct Member {
    pub id: u64,
    /// Base URL of its REST interface.
    pub rest_url: String,
}

/// A node as its clients see it.
pub trait RestEndpoint {
    /// Its base URL, without a slash at the end.
    ///
    /// # Errors
    /// It has never listened.
    fn rest_url(&self) -> anyhow::Result<String>;
}

impl RestEndpoint for Node {
    fn rest_url(&self) -> anyhow::Result<String> {
        Ok(self.url()?.trim_end_matches('/').to_owned())
    }
}

/// Nodes that form a cluster, and a client with all rights.
#[derive(Debug)]
pub struct Cluster<N = Node> {
    /// The nodes, by number.
    pub nodes: Vec<N>,
    /// A client that acts as the service `sender`.
    pub client: Client,
}

impl Cluster {
    /// Starts this many nodes as one cluster, and waits until all of them vote in all groups.
    ///
    /// # Errors
    /// The cluster does not form.
    pub async fn start(dir: &TestDir, nodes: usize, settings: &[&str]) -> anyhow::Result<Self> {
        Self::start_with(dir, nodes, settings, &[]).await
    }

    /// The same, with additional environment variables for each node.
    ///
    /// # Errors
    /// The cluster does not form.
    pub async fn start_with(
        dir: &TestDir,
        nodes: usize,
        settings: &[&str],
        environment: &[(&'static str, String)],
    ) -> anyhow::Result<Self> {
        let library = shim::compile(dir.path())?;
        let made = (1..=nodes).map(|number| {
            let mut node = Node::new(number, &library, dir.path(), settings)?;
            environment.iter().for_each(|(name, value)| node.set_env(name, value));
            anyhow::Ok(node)
        });
        Self::from_nodes(made.collect::<Result<_, _>>()?).await
    }

    /// The same for nodes that were never started.
    ///
    /// # Errors
    /// The cluster does not form.
    pub async fn from_nodes(nodes: Vec<Node>) -> anyhow::Result<Self> {
        let mut cluster = Self { nodes, client: Client::new("sender")? };
        let (first, others) = cluster.nodes.split_first_mut().context("a cluster has nodes")?;
        first.start(&[]).await?;
        for node in others.iter_mut() {
            node.launch(&["--join", first.raft_addr()?])?;
        }
        for node in others {
            node.wait_until_listening().await?;
        }
        cluster.ready().await?;
        Ok(cluster)
    }

    /// Kills a node and waits until it is dead.
    ///
    /// # Errors
    /// The node was not running.
    pub async fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        self.nodes.get_mut(node).context("no such node")?.kill().await
    }

    /// Kills the node that leads `control`, and waits until another one leads in a later term. Returns the
    /// index of the killed node.
    ///
    /// # Errors
    /// The node did not die, or no other node leads in time.
    pub async fn kill_control_leader(&mut self) -> anyhow::Result<usize> {
        let leader = self.control_leader().await?;
        let before = self.view(leader).await?;
        let is_leader = before.groups.control.leader == Some(before.node_id);
        anyhow::ensure!(is_leader, "node {leader} does not lead any more: {before:?}");
        self.kill(leader).await?;
        self.wait_for_next_leader(leader, &before).await?;
        Ok(leader)
    }

    /// Makes the leader of `control` die when it visits a failpoint for the `visit`th time. Returns the index
    /// of the dead node.
    ///
    /// # Errors
    /// The node did not die there in time.
    pub async fn kill_control_leader_at(&mut self, point: &str, visit: u32) -> anyhow::Result<usize> {
        // Only this node dies at this point, once it leads again. The others must survive to continue.
        let leader = self.control_leader().await?;
        self.nodes.get_mut(leader).context("the leader")?.set_env("HUB_DIE_AT", &format!("{point}={visit}"));
        self.kill(leader).await?;
        self.restart(leader).await?;
        // It may be elected at once, and die before the cluster is complete.
        wait::until(&format!("it leads and dies at {point}"), READY_TIMEOUT, async || {
            if !self.nodes.get_mut(leader).context("the leader")?.is_running()? {
                return Ok(Some(()));
            }
            self.request_control_transfer(leader).await?;
            Ok(None)
        })
        .await?;
        let dying = self.nodes.get_mut(leader).context("the leader")?;
        dying.wait_killed().await.with_context(|| format!("nobody died at {point}"))?;
        dying.set_env("HUB_DIE_AT", "");
        Ok(leader)
    }

    /// Starts a node again at its previous address, and waits until it listens.
    ///
    /// # Errors
    /// The node ended instead.
    pub async fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.nodes.get_mut(node).context("no such node")?.start(&[]).await
    }

    /// Kills all nodes at the same moment.
    ///
    /// # Errors
    /// A node was not running.
    pub async fn kill_all(&mut self) -> anyhow::Result<()> {
        for node in &self.nodes {
            node.signal(rustix::process::Signal::KILL)?;
        }
        for node in &mut self.nodes {
            node.wait_killed().await?;
        }
        Ok(())
    }

    /// Starts all nodes again, and waits until the cluster is complete.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn restart_all(&mut self) -> anyhow::Result<()> {
        // A node may not listen before the others do: launch all of them first, then wait.
        for node in &mut self.nodes {
            node.launch(&[])?;
        }
        for node in &mut self.nodes {
            node.wait_until_listening().await?;
        }
        self.ready().await
    }

    /// A service with one instance. Its timeouts are short, so that the messages of a lost claim are soon
    /// tried again.
    pub fn registration(name: &str, url: &str) -> Value {
        json!({
            "name": name,
            "instances": [{ "url": url }],
            "delivery": { "mode": "push", "timeout_ms": 2000, "max_concurrency": 64 },
            "retry": { "base_ms": 1_000, "cap_ms": 2_000, "max_retries": 100 },
            "health_check": { "kind": "none" },
        })
    }
}

impl<N: RestEndpoint> Cluster<N> {
    /// Base URLs of all nodes.
    ///
    /// # Errors
    /// A node has never listened.
    pub fn urls(&self) -> anyhow::Result<Vec<String>> {
        self.nodes.iter().map(N::rest_url).collect()
    }

    /// The cluster as seen by this node.
    ///
    /// # Errors
    /// The node does not answer.
    pub async fn view(&self, node: usize) -> anyhow::Result<ClusterView> {
        let url = self.nodes.get(node).context("no such node")?.rest_url()?;
        let response = self.client.get(&format!("{url}/api/v1/cluster")).await?.success()?;
        Ok(serde_json::from_value(response.body)?)
    }

    /// Waits until every node is ready and all of them vote in all groups, with leaders that all of them
    /// agree on.
    ///
    /// # Errors
    /// This takes too long.
    pub async fn ready(&self) -> anyhow::Result<()> {
        wait::until("the cluster is complete", READY_TIMEOUT, async || {
            let mut leaders = Vec::new();
            for (index, url) in self.urls()?.iter().enumerate() {
                self.client.get(&format!("{url}/readyz")).await?.success()?;
                let view = self.view(index).await?;
                let whole = view.groups.all().all(|group| group.voters.len() == self.nodes.len());
                anyhow::ensure!(whole, "{view:?}");
                leaders.push(view.groups.all().map(|group| group.leader).collect::<Vec<_>>());
            }
            leaders.dedup();
            let agreed = matches!(leaders.as_slice(), [is_leader] if is_leader.iter().all(Option::is_some));
            anyhow::ensure!(agreed, "leaders: {leaders:?}");
            Ok(Some(()))
        })
        .await
    }

    /// The index in `nodes` of the leader of `messages`, according to a majority of the nodes. Does not wait
    /// for nodes that do not answer.
    ///
    /// # Errors
    /// There is no leader in time.
    pub async fn messages_leader(&self) -> anyhow::Result<usize> {
        self.leader_of(|groups| groups.messages().map(|group| group.leader)).await
    }

    /// The same for the leader of `control`.
    ///
    /// # Errors
    /// There is no leader in time.
    pub async fn control_leader(&self) -> anyhow::Result<usize> {
        self.leader_of(|groups| Ok(groups.control.leader)).await
    }

    /// Makes a node lead `control`.
    ///
    /// # Errors
    /// It does not lead in time.
    pub async fn move_control_leader(&self, node: usize) -> anyhow::Result<()> {
        wait::until("the node leads", READY_TIMEOUT, async || {
            if self.control_leader().await? == node {
                return Ok(Some(()));
            }
            self.request_control_transfer(node).await?;
            Ok(None)
        })
        .await
    }

    /// Asks a node to lead `control`.
    ///
    /// # Errors
    /// It cannot lead now.
    pub async fn request_control_transfer(&self, node: usize) -> anyhow::Result<()> {
        let url = self.urls()?.get(node).cloned().context("no such node")?;
        let body = json!({ "group": "control", "to": self.view(node).await?.node_id });
        self.client.post(&format!("{url}/api/v1/cluster/transfer-leader"), &body).await?.success()?;
        Ok(())
    }

    async fn leader_of(&self, of: impl Fn(&Groups) -> anyhow::Result<Option<u64>>) -> anyhow::Result<usize> {
        wait::until("a leader is known", READY_TIMEOUT, async || {
            let requests = (0..self.nodes.len())
                .map(|index| tokio::time::timeout(Duration::from_secs(2), self.view(index)));
            let mut views: FuturesUnordered<_> = requests.collect();
            let mut named: Vec<String> = Vec::new();
            while let Some(view) = views.next().await {
                let Ok(Ok(view)) = view else { continue };
                let leader = of(&view.groups)?;
                let leader = view.nodes.into_iter().find(|node| Some(node.id) == leader);
                let Some(url) = leader.map(|node| node.rest_url) else { continue };
                named.push(url.trim_end_matches('/').to_owned());
                let chosen = named.last();
                if named.iter().filter(|other| Some(*other) == chosen).count() > self.nodes.len() / 2 {
                    return Ok(self.urls()?.iter().position(|url| Some(url) == chosen));
                }
            }
            Ok(None)
        })
        .await
    }

    /// Waits until another node leads `control` in a later term. `before` is the view of the former `leader`.
    ///
    /// # Errors
    /// No other node leads in time.
    pub async fn wait_for_next_leader(&self, leader: usize, before: &ClusterView) -> anyhow::Result<()> {
        let other = (leader + 1) % self.nodes.len();
        wait::until("another node leads", READY_TIMEOUT, async || {
            let now = self.view(other).await?.groups.control;
            let followed = now.leader.is_some_and(|id| id != before.node_id);
            Ok((followed && now.term > before.groups.control.term).then_some(()))
        })
        .await
    }

    /// Registers a service as in [`Cluster::registration`].
    ///
    /// # Errors
    /// The registration is refused.
    pub async fn register(&self, name: &str, url: &str) -> anyhow::Result<()> {
        let first = self.urls()?.into_iter().next().context("a cluster has nodes")?;
        let body = Cluster::registration(name, url);
        self.client.post(&format!("{first}/api/v1/services/register"), &body).await?.success()?;
        Ok(())
    }
}
