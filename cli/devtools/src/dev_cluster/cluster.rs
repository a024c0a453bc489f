//! The nodes as a cluster: start, readiness, crashes, restarts and stop.

use std::path::Path;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use futures::future::select_all;
use hub_core::access::Scope;
use hub_core::id::ServiceName;
use message_hub_client::ClusterView;
use message_hub_client::{self as client, Call, Client, source};
use rustix::process::Signal;
use secrecy::{ExposeSecret as _, SecretString};
use serde::Deserialize;
use url::Url;
use uuid::Uuid;

use super::folder::Folder;
use super::key::load_or_create_key;
use super::node::NodeSpec;
use super::{Error, Node, Options};
use crate::token::Claims;

/// How long a node may take to stop cleanly.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to check whether the cluster has formed.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Lifetime of tokens: longer than any trial.
const TOKEN_TTL: Duration = Duration::from_secs(30 * 24 * 3600);

/// A running cluster on this machine.
#[derive(Debug)]
pub struct DevCluster {
    nodes: Vec<Node>,
    /// The nodes' ids in the cluster.
    ids: Vec<u64>,
    key: SecretString,
    auth: bool,
    authorities: Option<Vec<u8>>,
    // Last, so that the nodes have ended before their folder is removed.
    folder: Folder,
}

impl DevCluster {
    /// Starts the nodes, lets them form a cluster, and waits until all vote and answer. Call this only on the
    /// main thread: the kernel ends the nodes when the thread that started them ends.
    ///
    /// # Errors
    /// When a node does not start or the cluster does not form in time.
    pub async fn start(options: &Options) -> Result<Self, Error> {
        let folder = Folder::open(options.data.as_deref(), options.nodes)?;
        let ports = ports(options, &folder)?;
        let key = match &options.key {
            Some(key) => key.clone(),
            None => load_or_create_key(folder.path(), "secret.key")?,
        };
        let auth = options.auth;
        let authorities = options.authorities.clone();
        let mut cluster = Self { nodes: Vec::new(), ids: Vec::new(), key, auth, authorities, folder };
        let deadline = source::instant() + options.ready_timeout;
        for (number, (rest_port, raft_port)) in (1..).zip(ports) {
            let plan = cluster.node_spec(options, number, rest_port, raft_port);
            cluster.nodes.push(Node::start(plan)?);
            // The other nodes need the address of the first.
            if number == 1 {
                cluster.wait_listening(1, deadline).await?;
            }
        }
        for number in 2..=options.nodes {
            cluster.wait_listening(number, deadline).await?;
        }
        let taken: Vec<_> = cluster.nodes.iter().map(Node::ports).collect();
        cluster.folder.save_ports(&taken)?;
        let addresses: Vec<String> =
            cluster.nodes.iter().filter_map(|node| Some(node.endpoints()?.raft_addr.clone())).collect();
        for node in &mut cluster.nodes {
            let own = node.endpoints().map(|endpoints| endpoints.raft_addr.clone());
            node.set_join(
                addresses.iter().filter(|address| Some(*address) != own.as_ref()).cloned().collect(),
            );
        }
        cluster.wait_ready_until(deadline, options.ready_timeout).await?;
        Ok(cluster)
    }

    fn node_spec(&self, options: &Options, number: usize, rest_port: u16, raft_port: u16) -> NodeSpec {
        let first = self.nodes.first().and_then(Node::endpoints).map(|endpoints| endpoints.raft_addr.clone());
        let mut arguments = ["--log-format", "text"].map(str::to_owned).to_vec();
        let settings = options.settings.iter().map(String::as_str);
        arguments.extend(settings.flat_map(|setting| ["--set", setting]).map(str::to_owned));
        if options.nodes == 2 {
            arguments.push("--two-nodes".to_owned());
        }
        if !options.auth {
            arguments.push("--no-auth".to_owned());
        }
        if let Some(profile) = &options.profile {
            arguments.extend(["--raft-profile".to_owned(), profile.clone()]);
        }
        let key = self.key.expose_secret().to_owned();
        // Includes loopback: the receivers of the demo and the trials are on this machine.
        let targets = "0.0.0.0/0,::/0,127.0.0.0/8,::1/128".to_owned();
        let own = [
            ("SECRET_KEY", key),
            ("ALLOWED_TARGETS", targets),
            ("MESSAGE_HUB_NODE__DRAIN_DELAY", "0s".to_owned()),
            ("MESSAGE_HUB_NODE__DRAIN_LIMIT", "2s".to_owned()),
            // A trial must also work on a developer's disk, which may be nearly full.
            ("MESSAGE_HUB_MESSAGES__MIN_FREE_PERCENT", "0".to_owned()),
        ];
        let own = own.into_iter().map(|(name, value)| (name.to_owned(), value));
        let id = self.folder.id(number);
        let given =
            options.environment.iter().map(|(name, value)| (name.clone(), value.expose_secret().to_owned()));
        NodeSpec {
            number: id.unwrap_or(number as u64),
            program: options.program.clone(),
            folder: self.folder.node(number),
            log: id.map_or_else(|| self.folder.first_log(number), |id| self.folder.log(id)),
            listen: options.listen,
            rest_port,
            raft_port,
            join: first.into_iter().collect(),
            arguments,
            // The last value of a variable counts.
            environment: own.chain(given).collect(),
        }
    }

    async fn wait_listening(&mut self, number: usize, deadline: Instant) -> Result<(), Error> {
        let left = deadline.saturating_duration_since(source::instant());
        match self.nodes.get_mut(number.saturating_sub(1)) {
            Some(node) => node.wait_listening(left).await,
            None => Ok(()),
        }
    }

    async fn wait_ready_until(&mut self, deadline: Instant, within: Duration) -> Result<(), Error> {
        let client = self.client()?;
        let urls = self.urls();
        loop {
            let missing = match check_complete(&client, &urls).await {
                Ok(Ok(ids)) => {
                    self.ids = ids;
                    return self.name_logs();
                }
                Ok(Err(missing)) => missing,
                Err(error) => error.to_string(),
            };
            if source::instant() >= deadline {
                return Err(Error::Timeout { within, last: missing, data: self.path().to_owned() });
            }
            tokio::select! {
                (index, status) = wait_for_exit(&mut self.nodes) => return Err(self.exit_error(index, status)),
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Names the log of each node after the node's id, by which the console and the other commands call it.
    fn name_logs(&mut self) -> Result<(), Error> {
        for (node, id) in self.nodes.iter_mut().zip(&self.ids) {
            node.set_id(*id, self.folder.log(*id))?;
        }
        Ok(())
    }

    fn exit_error(&self, index: usize, status: ExitStatus) -> Error {
        let node = self.nodes.get(index);
        let log = node.map_or_else(|| self.path(), Node::log).to_owned();
        let number = node.map_or(0, Node::number);
        Error::Exited { number, status, tail: super::folder::tail(&log, 15), log }
    }

    /// The nodes, in the order of their numbers.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The position of the node with this id.
    #[must_use]
    pub fn position(&self, node_id: u64) -> Option<usize> {
        self.ids.iter().position(|id| *id == node_id)
    }

    /// The REST addresses of all nodes.
    #[must_use]
    pub fn urls(&self) -> Vec<Url> {
        self.nodes.iter().filter_map(Node::url).cloned().collect()
    }

    /// The folder of all nodes and logs.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// The id of the cluster, from the folder of its first node.
    ///
    /// # Errors
    /// When that cannot be read.
    pub fn id(&self) -> Result<Uuid, Error> {
        #[derive(Deserialize)]
        struct Identity {
            cluster: Uuid,
        }
        let path = self.folder.node(1).join("identity.json");
        let text = std::fs::read(&path).map_err(Error::folder(&path))?;
        let identity = serde_json::from_slice::<Identity>(&text).map_err(std::io::Error::from);
        Ok(identity.map_err(Error::folder(&path))?.cluster)
    }

    /// Whether the folder is removed with the cluster.
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        self.folder.is_temporary()
    }

    /// A token for `service` with all scopes; `None` if calls need none.
    ///
    /// # Errors
    /// When signing fails.
    pub fn token(&self, service: &ServiceName) -> Result<Option<SecretString>, Error> {
        if !self.auth {
            return Ok(None);
        }
        let claims = Claims::new(service, &Scope::ALL, TOKEN_TTL);
        claims.sign(&self.key).map(Some).map_err(|error| Error::Key(error.to_string()))
    }

    /// A client with all rights that asks every node in turn.
    ///
    /// # Errors
    /// When no token can be made.
    pub fn client(&self) -> Result<Client, Error> {
        let operator = "operator".parse().map_err(|error| Error::Key(format!("{error}")))?;
        let token = self.token(&operator)?;
        let timeout = Duration::from_secs(10);
        Ok(client::Options { urls: self.urls(), token, timeout, authorities: self.authorities() }.build()?)
    }

    /// The authorities (PEM) that its clients trust besides the public ones.
    #[must_use]
    pub fn authorities(&self) -> Option<Vec<u8>> {
        self.authorities.clone()
    }

    /// The id of the node at this position.
    #[must_use]
    pub fn node_id(&self, position: usize) -> Option<u64> {
        self.ids.get(position).copied()
    }

    /// Waits until every node votes in every group, knows the leaders, and is ready for traffic.
    ///
    /// # Errors
    /// When that takes longer than `within`, or a node ends.
    pub async fn wait_ready(&mut self, within: Duration) -> Result<(), Error> {
        self.wait_ready_until(source::instant() + within, within).await
    }

    /// Returns when a node's process has ended by itself: its position, and how it ended.
    pub async fn wait_for_exit(&mut self) -> (usize, ExitStatus) {
        wait_for_exit(&mut self.nodes).await
    }

    /// Restarts a node that is down.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn restart(&mut self, index: usize) -> Result<(), Error> {
        match self.nodes.get_mut(index) {
            Some(node) if node.pid().is_none() => node.spawn(),
            _ => Ok(()),
        }
    }

    /// Kills a node's process, as a power cut would.
    ///
    /// # Errors
    /// When the process cannot be killed.
    pub async fn kill(&mut self, index: usize) -> Result<(), Error> {
        match self.nodes.get_mut(index) {
            Some(node) => node.kill().await.map_err(|source| Error::Spawn { source }),
            None => Ok(()),
        }
    }

    /// Freezes a node until it is killed.
    ///
    /// # Errors
    /// When it does not run.
    pub fn freeze(&self, index: usize) -> Result<(), Error> {
        let frozen = self.nodes.get(index).map_or(Ok(()), |node| node.signal(Signal::STOP));
        frozen.map_err(|source| Error::Spawn { source })
    }

    /// Stops all nodes cleanly, then removes the folder if it is temporary.
    ///
    /// # Errors
    /// When the folder cannot be removed.
    pub async fn stop(mut self) -> Result<(), Error> {
        for node in &self.nodes {
            node.terminate();
        }
        for node in &mut self.nodes {
            node.wait_or_kill(STOP_TIMEOUT).await.map_err(|source| Error::Spawn { source })?;
        }
        self.folder.close()
    }
}

/// The ports of each node: one for REST, one for other nodes.
fn ports(options: &Options, folder: &Folder) -> Result<Vec<(u16, u16)>, Error> {
    let pairs = choose_ports(options, folder)?;
    for port in pairs.iter().flat_map(|(rest, raft)| [*rest, *raft]) {
        if port > 0 && std::net::TcpListener::bind(("127.0.0.1", port)).is_err() {
            return Err(Error::Port { port });
        }
    }
    Ok(pairs)
}

/// Chooses the ports. Nodes that ran before keep theirs, since the others know them by these ports.
fn choose_ports(options: &Options, folder: &Folder) -> Result<Vec<(u16, u16)>, Error> {
    let mut pairs = requested_ports(options)?;
    let before = folder.ports();
    if options.nodes > 1 {
        for (pair, old) in pairs.iter_mut().zip(before) {
            if options.base_port == 0 {
                *pair = old;
            } else if *pair != old {
                return Err(Error::PortsChanged { path: folder.path().to_owned() });
            }
        }
    }
    Ok(pairs)
}

/// The ports that the options ask for.
fn requested_ports(options: &Options) -> Result<Vec<(u16, u16)>, Error> {
    let base = options.base_port;
    if base == 0 {
        return Ok(vec![(0, 0); options.nodes]);
    }
    let count = u16::try_from(options.nodes).unwrap_or(u16::MAX);
    let pairs: Option<Vec<(u16, u16)>> =
        (0..count).map(|i| Some((base.checked_add(i)?, base.checked_add(i)?.checked_add(100)?))).collect();
    pairs.ok_or(Error::PortRange { base })
}

async fn wait_for_exit(nodes: &mut [Node]) -> (usize, ExitStatus) {
    if nodes.is_empty() {
        return std::future::pending().await;
    }
    loop {
        let (ended, index, _) = select_all(nodes.iter_mut().map(|node| Box::pin(node.wait()))).await;
        if let Ok(status) = ended {
            return (index, status);
        }
    }
}

/// The ids of the nodes if the cluster is complete; otherwise what is still missing.
async fn check_complete(client: &Client, urls: &[Url]) -> Result<Result<Vec<u64>, String>, client::Error> {
    let mut ids = Vec::with_capacity(urls.len());
    for url in urls {
        let node = client.only(url.clone()).within(Duration::from_secs(2));
        let view: ClusterView = node.send(Call::get("/api/v1/cluster")).await?.json()?;
        for (name, group) in view.groups.iter() {
            if group.leader.is_none() {
                return Ok(Err(format!("{url}: group {name} has no leader")));
            }
            if group.voters.len() < urls.len() {
                return Ok(Err(format!(
                    "{url}: {} of {} nodes vote in {name}",
                    group.voters.len(),
                    urls.len()
                )));
            }
        }
        node.send(Call::get("/readyz")).await?;
        ids.push(view.node_id);
    }
    Ok(Ok(ids))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_follow_the_base() {
        let mut options = Options::new("x".into(), 3);
        let folder = Folder::open(None, 3).unwrap();
        assert_eq!(ports(&options, &folder).unwrap(), [(0, 0); 3]);
        options.base_port = 65_500;
        assert!(matches!(ports(&options, &folder), Err(Error::PortRange { .. })));
        let taken = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let port = taken.local_addr().unwrap().port();
        options.base_port = port;
        // A port near the end of the range is refused for that reason instead.
        assert!(matches!(ports(&options, &folder), Err(Error::Port { .. } | Error::PortRange { .. })));
    }

    #[test]
    fn nodes_come_back_to_the_ports_that_the_others_know() {
        let mut options = Options::new("x".into(), 3);
        let folder = Folder::open(None, 3).unwrap();
        folder.save_ports(&[(5, 6), (7, 8)]).unwrap();
        assert_eq!(choose_ports(&options, &folder).unwrap(), [(5, 6), (7, 8), (0, 0)]);
        options.base_port = 20_000;
        let error = choose_ports(&options, &folder).unwrap_err();
        assert!(error.to_string().contains("--port 0"), "{error}");
    }

    /// The program is not a hub. The error shows why it ended, with the end of its log.
    #[tokio::test]
    async fn a_node_that_ends_at_once_is_told() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("node");
        std::fs::write(&program, "#!/bin/sh\necho 'port is taken' >&2\nexit 7\n").unwrap();
        std::fs::set_permissions(&program, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        let error = DevCluster::start(&Options::new(program, 3)).await.unwrap_err();
        assert!(error.to_string().contains("port is taken"), "{error}");
    }
}
