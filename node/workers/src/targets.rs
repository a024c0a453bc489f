//! Which addresses the hub may call: only the configured networks, and never the hub itself.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hub_core::control::{Member, State};
use hub_core::registry::{AddressPolicy, BlockedAddress, Host, TargetUrl};
use hub_core::reloadable::Reloadable;
use ipnet::IpNet;
use tokio::sync::watch;

use hub_outbound::{Guard, ResolveError, Resolver};

use crate::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};

const KIND: TaskKind = TaskKind {
    name: "node_addresses",
    stage: Stage::Base,
    on_error: OnError::Restart,
    on_cancel: OnCancel::Drop,
};

/// How often the names of nodes are looked up.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(10);

/// The ports on which this node listens.
#[derive(Clone, Copy, Debug)]
pub struct OwnPorts {
    /// For clients.
    pub rest: u16,
    /// For other nodes.
    pub raft: u16,
    /// A second one for clients.
    pub extra: Option<u16>,
}

/// The single policy for registered URLs and for every connection.
#[derive(Clone)]
pub struct TargetPolicy {
    allowed: Reloadable<Vec<IpNet>>,
    own_ports: OwnPorts,
    members: watch::Receiver<State>,
    /// The addresses of nodes that have a name, as [`Self::spawn_resolver`] last found them.
    resolved: Reloadable<BTreeMap<String, Vec<IpAddr>>>,
    /// The URLs of the members, as they were last parsed.
    member_urls: Reloadable<Vec<MemberUrls>>,
}

/// The addresses at which a node is reached.
struct MemberUrls {
    member: Member,
    /// For clients.
    rest: Option<TargetUrl>,
    /// For other nodes.
    raft: Option<TargetUrl>,
}

impl MemberUrls {
    fn parse(member: &Member) -> Self {
        let raft = format!("http://{}", member.raft_addr).parse().ok();
        Self { member: member.clone(), rest: member.rest_url.parse().ok(), raft }
    }
}

/// Where a node takes messages, below its URL for clients.
const MESSAGES_PATH: &str = "/api/v1/messages";

/// Whether a path leads to the node whose URL for clients has the path `own`. Behind a load balancer, any
/// path outside `own` may lead to another service. If `own` is empty, any path may, except the one where the
/// node takes messages.
fn leads_to_node(path: &str, own: &str) -> bool {
    path.strip_prefix(own).is_some_and(|rest| {
        rest.is_empty() || rest == MESSAGES_PATH || (!own.is_empty() && rest.starts_with('/'))
    })
}

impl TargetPolicy {
    /// Creates the policy. `allowed` is as configured (empty: everything except loopback); `own_ports` are
    /// this node's, those of the other nodes are in the control state.
    #[must_use]
    pub fn new(
        allowed: Reloadable<Vec<IpNet>>,
        own_ports: OwnPorts,
        members: watch::Receiver<State>,
    ) -> Self {
        Self { allowed, own_ports, members, resolved: BTreeMap::new().into(), member_urls: Vec::new().into() }
    }

    /// The URLs of all members. Each registration needs them, so they are parsed only after a change.
    fn member_urls(&self) -> Arc<Vec<MemberUrls>> {
        let cached = self.member_urls.get();
        let state = self.members.borrow();
        if cached.iter().map(|urls| &urls.member).eq(state.members.values()) {
            return cached;
        }
        self.member_urls.set(state.members.values().map(MemberUrls::parse).collect());
        self.member_urls.get()
    }

    /// Starts to look up the names of nodes. From then on, no other name leads to them either.
    pub fn spawn_resolver(&self, tasks: &Tasks, resolver: Arc<dyn Resolver>) {
        let targets = self.clone();
        tasks.spawn_restarting(KIND, move |_| {
            let targets = targets.clone();
            let resolver = Arc::clone(&resolver);
            async move {
                loop {
                    targets.resolve_members(&*resolver).await;
                    tokio::time::sleep(RESOLVE_INTERVAL).await;
                }
            }
        });
    }

    /// Looks up the names under which nodes reach each other. The URL for clients may lead to a load
    /// balancer, which serves other services at the same address.
    async fn resolve_members(&self, resolver: &dyn Resolver) {
        let urls: Vec<TargetUrl> = self.member_urls().iter().filter_map(|urls| urls.raft.clone()).collect();
        let cached = &self.resolved.get();
        let found = urls.into_iter().filter_map(|node_url| match node_url.host {
            Host::Name(name) => Some((name, node_url.port)),
            Host::Ip(_) => None,
        });
        let found = found.map(|(name, port)| async move {
            let addresses = match resolver.resolve(&name, port).await {
                Ok(found) => found.iter().map(SocketAddr::ip).collect(),
                Err(ResolveError::NotFound) => Vec::new(),
                Err(ResolveError::Unavailable(_)) => cached.get(&name).cloned().unwrap_or_default(),
            };
            (name, addresses)
        });
        let found = join_all(found).await;
        self.resolved.set(found.into_iter().collect());
    }

    /// Whether the URL names a node, at a port of that node.
    fn names_node(&self, target: &TargetUrl, name: &str) -> bool {
        let plain = |name: &str| name.trim_end_matches('.').to_owned();
        let is_at = |node_url: &TargetUrl| {
            let is_same = matches!(&node_url.host, Host::Name(own) if plain(own) == plain(name));
            is_same && node_url.port == target.port
        };
        self.member_urls().iter().any(|MemberUrls { rest, raft, .. }| {
            raft.as_ref().is_some_and(is_at)
                || rest
                    .as_ref()
                    .is_some_and(|node_url| is_at(node_url) && leads_to_node(&target.path, &node_url.path))
        })
    }

    /// Checks a URL as far as possible without resolving its name.
    ///
    /// # Errors
    /// Why the URL may not be called, as shown to people.
    pub fn check_url(&self, url: &str) -> Result<(), String> {
        let url: TargetUrl = url.parse().map_err(|error: hub_core::registry::UrlError| error.to_string())?;
        let address = match &url.host {
            Host::Ip(ip) => *ip,
            Host::Name(name) if name.trim_end_matches('.') == "localhost" => IpAddr::from([127, 0, 0, 1]),
            Host::Name(name) if self.names_node(&url, name) => {
                return Err(BlockedAddress::HubPort.to_string());
            }
            Host::Name(_) => return Ok(()),
        };
        let address = SocketAddr::new(address, url.port);
        self.policy(address).check(address).map_err(|refused| refused.to_string())
    }

    /// The part of the policy that applies to `address`.
    fn policy(&self, address: SocketAddr) -> AddressPolicy {
        let mut policy = AddressPolicy::default();
        let allowed = self.allowed.get();
        if !allowed.is_empty() {
            policy.allowed.clone_from(&allowed);
        }
        let is_local = || UdpSocket::bind((address.ip(), 0)).is_ok();
        policy.hub_ports.extend([self.own_ports.rest, self.own_ports.raft]);
        // Only here: a node may advertise the address of its container's host, where a service has that port.
        policy.hub_ports.extend(self.own_ports.extra.filter(|port| *port == address.port() && is_local()));
        for url in self.member_urls().iter().flat_map(|urls| [&urls.rest, &urls.raft]).flatten() {
            policy.hub_ports.push(url.port);
            if let Host::Ip(ip) = url.host {
                policy.hub_addresses.push(ip);
            }
        }
        policy.hub_addresses.extend(self.resolved.get().values().flatten());
        // Any address of this machine may lead to this node. This is checked only if the port is one of the
        // hub's.
        if policy.hub_ports.contains(&address.port()) && is_local() {
            policy.hub_addresses.push(address.ip());
        }
        policy
    }
}

impl Guard for TargetPolicy {
    fn permits(&self, address: SocketAddr) -> bool {
        self.policy(address).check(address).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use hub_core::id::NodeId;
    use hub_core::time::Timestamp;

    use super::*;

    const OWN_PORTS: OwnPorts = OwnPorts { rest: 8210, raft: 8310, extra: Some(8010) };

    fn targets(allowed: &[&str]) -> TargetPolicy {
        with_node(allowed, "10.1.2.3:8300", "http://10.1.2.3:8200")
    }

    #[test]
    fn the_extra_port_is_refused_only_on_this_machine() {
        let targets = targets(&["127.0.0.0/8", "10.0.0.0/8"]);
        assert_eq!(targets.check_url("http://127.0.0.1:8010"), Err(BlockedAddress::HubPort.to_string()));
        assert_eq!(targets.check_url("http://10.1.2.3:8010"), Ok(()));
    }

    fn with_node(allowed: &[&str], raft_addr: &str, rest_url: &str) -> TargetPolicy {
        let allowed: Vec<IpNet> = allowed.iter().map(|net| net.parse().unwrap()).collect();
        TargetPolicy::new(allowed.into(), OWN_PORTS, watch::channel(state(raft_addr, rest_url)).1)
    }

    fn state(raft_addr: &str, rest_url: &str) -> State {
        let mut state = State::default();
        let member = Member {
            id: NodeId(2),
            incarnation: 1,
            raft_addr: raft_addr.into(),
            rest_url: rest_url.into(),
            version: Arc::from("1"),
            draining: false,
            joined_at: Timestamp::EPOCH,
        };
        state.members.insert(NodeId(2), member);
        state
    }

    #[test]
    fn a_node_that_moves_is_refused_at_its_new_address() {
        let (members, receiver) = watch::channel(state("10.1.2.3:8300", "http://10.1.2.3:8200"));
        let targets = TargetPolicy::new(Vec::new().into(), OWN_PORTS, receiver);
        let allowed =
            || ["http://10.1.2.3:8200", "http://10.1.2.4:8200"].map(|url| targets.check_url(url).is_ok());
        assert_eq!(allowed(), [false, true]);
        members.send_replace(state("10.1.2.4:8300", "http://10.1.2.4:8200"));
        assert_eq!(allowed(), [true, false]);
    }

    #[test]
    fn loopback_metadata_and_the_hub_itself_are_refused() {
        let default = targets(&[]);
        for refused in [
            "http://127.0.0.1:9000",
            "http://localhost:9000",
            "http://169.254.169.254/latest",
            "http://10.1.2.3:8200",
            "http://10.1.2.3:8300",
            "ftp://example.org",
        ] {
            assert!(default.check_url(refused).is_err(), "{refused}");
        }
        for fine in ["http://10.1.2.3:9000", "http://10.1.2.4:8200", "https://example.org/hooks"] {
            assert_eq!(default.check_url(fine), Ok(()), "{fine}");
        }
    }

    #[test]
    fn loopback_can_be_allowed_but_not_the_hubs_own_ports() {
        let loopback = targets(&["0.0.0.0/0", "127.0.0.0/8"]);
        assert_eq!(loopback.check_url("http://localhost:9000"), Ok(()));
        assert!(loopback.permits(([127, 0, 0, 1], 9000).into()));
        for port in [8200, 8300, 8210, 8310] {
            assert!(!loopback.permits(([127, 0, 0, 1], port).into()), "{port}");
        }
    }

    #[test]
    fn a_node_that_has_a_name_is_refused_under_it() {
        let named = with_node(&[], "hub-2:8300", "https://example.org/hub");
        for refused in [
            "http://hub-2:8300",
            "http://HUB-2.:8300/messages",
            "https://example.org/hub",
            "https://example.org:443/hub/api",
        ] {
            assert_eq!(named.check_url(refused), Err(BlockedAddress::HubPort.to_string()), "{refused}");
        }
        for fine in ["http://hub-2:9000", "http://hub-3:8300", "https://example.org/orders"] {
            assert_eq!(named.check_url(fine), Ok(()), "{fine}");
        }
    }

    #[test]
    fn services_behind_the_load_balancer_of_a_node_are_allowed() {
        for (own, fine) in [
            ("https://example.org/hub", "https://example.org/hub-billing"),
            ("https://example.org/hub", "https://example.org"),
            ("https://example.org", "https://example.org/billing"),
        ] {
            let named = with_node(&[], "hub-2:8300", own);
            assert_eq!(named.check_url(fine), Ok(()), "{fine} beside {own}");
            assert_eq!(named.check_url(own), Err(BlockedAddress::HubPort.to_string()), "{own}");
        }
    }

    #[test]
    fn a_hub_behind_a_load_balancer_is_no_target_of_its_own_messages() {
        let named = with_node(&[], "hub-2:8300", "https://hub.example.org");
        for path in ["/api/v1/messages", "/api/v1/messages/"] {
            let url = format!("https://hub.example.org{path}");
            assert_eq!(named.check_url(&url), Err(BlockedAddress::HubPort.to_string()), "{url}");
        }
        for fine in ["https://hub.example.org/api/v1/orders", "https://example.org/api/v1/messages"] {
            assert_eq!(named.check_url(fine), Ok(()), "{fine}");
        }
    }

    /// Knows one name, until its server fails.
    struct FakeResolver(Result<(), ResolveError>);

    #[async_trait]
    impl Resolver for FakeResolver {
        async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, ResolveError> {
            self.0.clone()?;
            assert_eq!(host, "hub-2", "the URL for clients may lead to a load balancer");
            Ok(vec![([10, 1, 2, 9], port).into()])
        }
    }

    #[tokio::test]
    async fn other_names_do_not_lead_to_a_node_that_has_a_name() {
        let named = with_node(&[], "hub-2:8300", "https://example.org");
        let permits = |port: u16| named.permits(([10, 1, 2, 9], port).into());
        assert!(permits(8300));
        named.resolve_members(&FakeResolver(Ok(()))).await;
        assert!(!permits(8300) && !permits(8210) && permits(9000));
        let silent = ResolveError::Unavailable(Arc::new(std::io::ErrorKind::TimedOut.into()));
        named.resolve_members(&FakeResolver(Err(silent))).await;
        assert!(!permits(8300), "the name server does not answer");
        named.resolve_members(&FakeResolver(Err(ResolveError::NotFound))).await;
        assert!(permits(8300), "the node has gone");
    }
}
