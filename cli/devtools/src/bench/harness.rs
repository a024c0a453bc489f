//! Everything around a measurement: the nodes, the receiver, the ledger, the registered targets.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use hub_core::error::code;
use hub_core::id::{NameError, ServiceName};
use hub_platform::{HAS_PROCESS_USAGE, ProcessUsage, process_usage};
use message_hub_client::ClusterView;
use message_hub_client::{self as client, Call, Client, segment};
use secrecy::SecretString;
use serde_json::json;
use url::Url;

use super::branches::BranchLedger;
use super::{Connection, Error, FileSystem, Handler, NodeUsage, Origin, Receiver, SharedLedger, TempDataDir};
use crate::dev_cluster::{self, DevCluster};

/// The service that sends the measured messages.
pub(super) const SENDER: &str = "bench";

/// The topic of the measured publications.
pub(super) const TOPIC: &str = "bench-topic";
/// How often the hub is asked to remove a service whose transactions are about to end, and the time between.
const REMOVE_ATTEMPTS: u32 = 20;
const REMOVE_BACKOFF: Duration = Duration::from_millis(250);

/// After a measurement was stopped, its services must be removed within this time.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The hub may still carry out requests for this long after their connection was closed.
const IN_FLIGHT_GRACE: Duration = Duration::from_millis(500);
/// If nothing has arrived for this long after a stop, the messages that are left will not arrive in time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// What is measured, and from where.
#[derive(Clone, Debug)]
pub struct HarnessOptions {
    /// Nodes of a running cluster. If empty, our own cluster is started.
    pub urls: Vec<Url>,
    /// Token for that cluster, with all scopes.
    pub token: Option<SecretString>,
    /// The binary of our own nodes.
    pub program: PathBuf,
    /// How many of our own nodes.
    pub nodes: usize,
    /// Folder for the data of our own nodes; the system's temporary folder if `None`.
    pub data: Option<PathBuf>,
    /// Heartbeat and election times of our own nodes.
    pub profile: Option<String>,
    /// Further settings of our own nodes.
    pub settings: Vec<String>,
    /// The servers that our own nodes use.
    pub servers: Vec<(&'static str, SecretString)>,
    /// Address of this machine under which the nodes reach the receiver.
    pub receiver: IpAddr,
    /// What the receiver does for each delivery.
    pub handler: Handler,
    /// Number of services that get the messages in turn.
    pub targets: usize,
    /// Whether deliveries are on. If not, the services are paused.
    pub deliver: bool,
}

/// Everything around a measurement.
#[derive(Debug)]
pub struct Harness {
    /// The cluster, if it is our own.
    pub cluster: Option<DevCluster>,
    /// Client for all nodes, with all rights.
    pub client: Client,
    /// The ids of all messages.
    pub ledger: Arc<SharedLedger>,
    /// The services that get messages.
    pub targets: Vec<String>,
    /// The file system of our own nodes' data.
    pub file_system: Option<FileSystem>,
    receiver: Receiver,
    /// The receivers of single services.
    extra_receivers: RefCell<Vec<Rc<Receiver>>>,
    urls: Vec<Url>,
    token: Option<SecretString>,
    /// Whether the targets get deliveries.
    delivers: bool,
    /// Services to remove from a cluster that is not our own.
    registered: RefCell<BTreeSet<String>>,
    // Last, so that the nodes have ended before their folder is removed.
    data_dir: Option<TempDataDir>,
}

impl Harness {
    /// Starts or finds the nodes, and starts the receiver.
    ///
    /// # Errors
    /// When any of that fails.
    pub async fn build(options: &HarnessOptions) -> Result<Self, Error> {
        let ledger = Arc::new(SharedLedger::new()?);
        let receiver = Receiver::start(options.receiver, Arc::clone(&ledger), options.handler)?;
        let sender: ServiceName = parse_name(SENDER)?;
        let targets = (0..options.targets).map(|number| format!("bench-{number}")).collect();
        if options.urls.is_empty() {
            let data_dir = TempDataDir::new(options.data.as_deref())?;
            let mut own = dev_cluster::Options::new(options.program.clone(), options.nodes);
            own.data = Some(data_dir.path().to_owned());
            own.profile.clone_from(&options.profile);
            // The limits on the backlog must not end the measurement early.
            own.settings = ["backlog_limit=1000000000", "backlog_bytes=0", "backlog_age=0s"]
                .map(|one| format!("messages.{one}"))
                .to_vec();
            own.settings.extend(options.settings.iter().cloned());
            let servers = options.servers.iter().map(|(name, url)| ((*name).to_owned(), url.clone()));
            own.environment = servers.collect();
            let cluster = DevCluster::start(&own).await?;
            Ok(Self {
                client: cluster.client()?,
                urls: cluster.urls(),
                token: cluster.token(&sender)?,
                cluster: Some(cluster),
                file_system: data_dir.file_system.clone(),
                data_dir: Some(data_dir),
                ledger,
                receiver,
                extra_receivers: RefCell::default(),
                targets,
                delivers: options.deliver,
                registered: RefCell::default(),
            })
        } else {
            let timeout = Duration::from_secs(10);
            let urls = options.urls.clone();
            let token = options.token.clone();
            let client =
                client::Options { urls: urls.clone(), token: token.clone(), timeout, authorities: None }
                    .build()?;
            Ok(Self {
                cluster: None,
                client,
                ledger,
                targets,
                file_system: None,
                receiver,
                extra_receivers: RefCell::default(),
                urls,
                token,
                delivers: options.deliver,
                registered: RefCell::default(),
                data_dir: None,
            })
        }
    }

    /// Registers the targets, and pauses them if deliveries are off.
    ///
    /// # Errors
    /// When the hub refuses.
    pub async fn open(&self) -> Result<(), Error> {
        let url = self.receiver.url()?;
        for target in &self.targets {
            self.register(target, &url).await?;
        }
        self.set_delivery(self.delivers).await
    }

    /// Registers a service of this name at `url`.
    ///
    /// # Errors
    /// When the hub refuses.
    pub(super) async fn register(&self, name: &str, url: &Url) -> Result<(), Error> {
        self.track_service(name.to_owned());
        let body = json!({
            "name": name,
            "instances": [{ "id": "receiver", "url": url.as_str().trim_end_matches('/') }],
            "health_check": { "kind": "none" },
        });
        let sent = self.client.send(Call::post("/api/v1/services/register").json(body.to_string())).await;
        if sent.as_ref().is_err_and(|error| !matches!(error, client::Error::Unknown { .. })) {
            // It was not registered.
            self.registered.borrow_mut().remove(name);
        }
        sent?;
        Ok(())
    }

    /// Creates [`TOPIC`], and subscribes the targets to it.
    pub(super) async fn subscribe_targets(&self) -> Result<(), Error> {
        self.client.send(Call::put(format!("/api/v1/topics/{TOPIC}"))).await?;
        self.track_service(TOPIC.to_owned());
        for target in &self.targets {
            self.client.send(Call::put(format!("/api/v1/topics/{TOPIC}/subscriptions/{target}"))).await?;
        }
        Ok(())
    }

    /// Keeps the receiver of a single service until the harness ends, so that the service can take its last
    /// messages even after the measurement was stopped.
    pub(super) fn keep_receiver(&self, receiver: Receiver) -> Rc<Receiver> {
        let receiver = Rc::new(receiver);
        self.extra_receivers.borrow_mut().push(Rc::clone(&receiver));
        receiver
    }

    /// Notes a service that a client of the measurement registers, so that it is removed afterwards. Our own
    /// cluster ends with its services.
    pub(super) fn track_service(&self, name: String) {
        if self.cluster.is_none() {
            self.registered.borrow_mut().insert(name);
        }
    }

    /// The services that were registered and not removed.
    #[must_use]
    pub fn leftover_services(&self) -> Vec<String> {
        self.registered.borrow().iter().cloned().collect()
    }

    /// Removes the services that were registered. If a message has not arrived, all of them stay: without its
    /// service, it could become a dead letter.
    pub async fn clean_up(&self) {
        if self.ledger.lock().totals().missing() > 0 {
            return;
        }
        for name in self.leftover_services() {
            if !self.remove(&name).await {
                return;
            }
            self.registered.borrow_mut().remove(&name);
        }
    }

    /// The same after the measurement was stopped: waits for the last messages first, and gives up after ten
    /// seconds.
    pub async fn clean_up_after_stop(&self) {
        if self.registered.borrow().is_empty() {
            return;
        }
        let clear = async {
            tokio::time::sleep(IN_FLIGHT_GRACE).await;
            self.ledger.wait_settled(IDLE_TIMEOUT).await;
            self.clean_up().await;
        };
        // If it takes longer, `left` names what remains.
        let _in_time = tokio::time::timeout(CLEANUP_TIMEOUT, clear).await;
    }

    /// Removes a service once nothing is open for it. Returns whether it is gone.
    async fn remove(&self, name: &str) -> bool {
        let path = format!("/api/v1/services/{}?drain=true", segment(name));
        let is_needed = |found: &str| {
            [code::BRANCHES_OPEN, code::NAME_IN_USE].iter().any(|code| code.to_string() == found)
        };
        for _ in 0..REMOVE_ATTEMPTS {
            match self.client.send(Call::delete(path.as_str()).long()).await {
                Ok(_) => return true,
                Err(client::Error::Refused(problem)) if is_needed(&problem.code) => {
                    tokio::time::sleep(REMOVE_BACKOFF).await;
                }
                Err(error) => return error.problem().is_some_and(|problem| problem.status == 404),
            }
        }
        false
    }

    /// Resumes or pauses deliveries to the services.
    ///
    /// # Errors
    /// When the hub refuses.
    pub(super) async fn set_delivery(&self, deliver: bool) -> Result<(), Error> {
        let state = if deliver { "resume" } else { "pause" };
        for target in &self.targets {
            self.client.send(Call::put(format!("/api/v1/services/{}/{state}", segment(target)))).await?;
        }
        Ok(())
    }

    /// Our own cluster.
    ///
    /// # Errors
    /// When the cluster is not our own: its nodes must not be killed.
    pub fn own_cluster(&mut self) -> Result<&mut DevCluster, Error> {
        self.cluster
            .as_mut()
            .ok_or_else(|| Error::Usage("this measurement starts its own nodes: leave out --url".to_owned()))
    }

    /// Number of nodes.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.urls.len()
    }

    /// The receiver's address.
    ///
    /// # Errors
    /// Never with an address of this machine.
    pub fn receiver_url(&self) -> Result<Url, Error> {
        self.receiver.url()
    }

    /// The calls that the targets received as transaction participants.
    pub(super) fn branches(&self) -> &Arc<BranchLedger> {
        self.receiver.branches()
    }

    /// Connections to the nodes in turn, not opened yet.
    ///
    /// # Errors
    /// When an address is not plain http.
    pub fn connections(&self, count: usize) -> Result<Vec<Connection>, Error> {
        let urls = self.urls.iter().cycle().take(count);
        urls.map(|url| Ok(Connection::new(Origin::new(url, self.token.as_ref())?))).collect()
    }

    /// One more connection to the node at this position.
    ///
    /// # Errors
    /// When its address is not plain http.
    pub fn connection(&self, position: usize) -> Result<Connection, Error> {
        let url =
            self.urls.get(position).ok_or_else(|| Error::Usage(format!("there is no node {position}")))?;
        Ok(Connection::new(Origin::new(url, self.token.as_ref())?))
    }

    /// The resources that each of our own nodes has used so far; empty if the system does not count them.
    pub fn usage(&self) -> Vec<ProcessUsage> {
        if !HAS_PROCESS_USAGE {
            return Vec::new();
        }

        let nodes = self.cluster.as_ref().map(DevCluster::nodes).unwrap_or_default();
        nodes.iter().map(|node| node.pid().and_then(process_usage).unwrap_or_default()).collect()
    }

    /// The resources that each of our own nodes has used since `before`.
    pub async fn used_since(&self, before: &[ProcessUsage]) -> Vec<NodeUsage> {
        let view = self.view().await.ok();
        let used = |(position, (before, now)): (usize, (&ProcessUsage, ProcessUsage))| {
            let id = self.cluster.as_ref().and_then(|cluster| cluster.node_id(position));
            let leads = view
                .iter()
                .flat_map(|view| view.groups.iter())
                .filter(|(_, group)| id.is_some() && group.leader == id);
            NodeUsage {
                node: position + 1,
                leads: leads.map(|(name, _)| name.to_string()).collect(),
                cpu_s: (now.cpu_s - before.cpu_s).max(0.0),
                rss_bytes: now.rss_bytes,
                written_bytes: now.written_bytes.saturating_sub(before.written_bytes),
            }
        };
        before.iter().zip(self.usage()).enumerate().map(used).collect()
    }

    /// The cluster as one of its nodes sees it.
    ///
    /// # Errors
    /// When no node answers.
    pub async fn view(&self) -> Result<ClusterView, Error> {
        Ok(self.client.send(Call::get("/api/v1/cluster")).await?.json()?)
    }

    /// Stops our own nodes and removes their data.
    ///
    /// # Errors
    /// When a node cannot be stopped.
    pub async fn close(self) -> Result<(), Error> {
        let Self { cluster, data_dir, .. } = self;
        if let Some(cluster) = cluster {
            cluster.stop().await?;
        }
        drop(data_dir);
        Ok(())
    }
}

/// The name of a service or a step.
pub(super) fn parse_name<T: FromStr<Err = NameError>>(name: &str) -> Result<T, Error> {
    name.parse().map_err(|error| Error::Usage(format!("{name} {error}")))
}
