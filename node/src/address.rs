//! Addresses: the ports on which a node listens, and the names under which others reach it.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::time::Duration;

use futures::future::join_all;
use hub_core::error::code;
use hub_node_workers::targets::OwnPorts;
use hub_tls::Mode;
use tokio::net::{TcpListener, TcpSocket};

use crate::config::{Config, HostPort};
use crate::error::CodedError;
use crate::port_owner::describe_owner;

/// How long to wait for the addresses of a name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The listeners of a node, bound.
pub(crate) struct Listeners {
    /// For clients.
    pub rest: TcpListener,
    /// For clients, on `rest.extra_port`.
    pub extra: Option<TcpListener>,
    /// For other nodes.
    pub raft: TcpListener,
    /// The addresses under which others reach the listeners.
    pub advertised: AdvertisedAddrs,
}

impl Listeners {
    #[must_use]
    pub(crate) fn ports(&self) -> OwnPorts {
        let port = |listener: &TcpListener| listener.local_addr().map_or(0, |address| address.port());
        OwnPorts { rest: port(&self.rest), raft: port(&self.raft), extra: self.extra.as_ref().map(port) }
    }
}

/// The addresses under which others reach a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdvertisedAddrs {
    /// Base URL of the REST interface.
    pub rest_url: String,
    /// `host:port` for other nodes.
    pub raft_addr: String,
}

/// Binds all ports.
///
/// # Errors
/// A port is taken (`HUB-2003`), or the address does not belong to this machine.
pub(crate) async fn bind(config: &Config) -> Result<Listeners, CodedError> {
    let rest = listen("rest.listen", config.rest.listen).await?;
    let raft = listen("raft.listen", config.raft.listen).await?;
    let unknown =
        |error| CodedError::new(code::IO, "the address of a listener is not known").with_source(error);
    let addrs = advertised(config, rest.local_addr().map_err(unknown)?, raft.local_addr().map_err(unknown)?);
    Ok(Listeners { advertised: addrs.await?, rest, extra: bind_extra_port(config).await, raft })
}

/// The image sets this port, and on a shared network another program may have it.
async fn bind_extra_port(config: &Config) -> Option<TcpListener> {
    let address = SocketAddr::new(config.rest.listen.ip(), config.rest.extra_port);
    if address.port() == 0 || address == config.rest.listen {
        return None;
    }
    let bound = listen("rest.extra_port", address).await;
    bound
        .inspect_err(|error| tracing::warn!(reason = error.detail, "this node starts without its extra port"))
        .ok()
}

/// The addresses under which others reach a node that listens at `rest` and `raft`.
///
/// # Errors
/// They are not configured, and this machine does not know its own.
pub(crate) async fn advertised(
    config: &Config,
    rest: SocketAddr,
    raft: SocketAddr,
) -> Result<AdvertisedAddrs, CodedError> {
    let toward = config.raft.join.first().or_else(|| config.raft.peers.first());
    let rest_url = match &config.rest.advertise {
        Some(url) => url.trim_end_matches('/').to_owned(),
        None => {
            let scheme = if config.rest_tls.mode == Mode::Require { "https" } else { "http" };
            format!("{scheme}://{}", reachable_addr(rest, toward).await?)
        }
    };
    let raft_addr = match &config.raft.advertise {
        Some(address) => address.to_string(),
        None => reachable_addr(raft, toward).await?,
    };
    Ok(AdvertisedAddrs { rest_url, raft_addr })
}

/// Another handle of the same listening socket.
///
/// # Errors
/// The system refuses.
pub(crate) fn try_clone(listener: &TcpListener) -> Result<TcpListener, CodedError> {
    let copy = listener.as_fd().try_clone_to_owned();
    let shared = copy.and_then(|copy| TcpListener::from_std(std::net::TcpListener::from(copy)));
    shared.map_err(|error| CodedError::new(code::IO, "a listener cannot be used").with_source(error))
}

async fn listen(setting: &str, address: SocketAddr) -> Result<TcpListener, CodedError> {
    TcpListener::bind(address).await.map_err(|error| bind_error(setting, address, error))
}

/// Checks that a node could listen there, without reserving the port.
///
/// # Errors
/// As [`bind`] has them.
pub(crate) fn check_bindable(setting: &str, address: SocketAddr) -> Result<(), CodedError> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    let bound = socket.and_then(|socket| {
        socket.set_reuseaddr(true)?;
        socket.bind(address)
    });
    bound.map_err(|error| bind_error(setting, address, error))
}

fn bind_error(setting: &str, address: SocketAddr, error: io::Error) -> CodedError {
    let (code, detail) = match error.kind() {
        io::ErrorKind::AddrInUse => {
            (code::PORT_IN_USE, format!("{address} ({setting}) is taken by {}", describe_owner(address)))
        }
        _ => (code::CONFIG, format!("cannot listen on {address} ({setting})")),
    };
    CodedError::new(code, detail).with_source(error)
}

/// The address under which others reach a listener: its own, or, if it listens on all interfaces, the one
/// that this machine uses towards its peers.
async fn reachable_addr(local: SocketAddr, toward: Option<&HostPort>) -> Result<String, CodedError> {
    let unknown = |error: io::Error| {
        CodedError::new(
            code::CONFIG,
            "this machine's address cannot be determined; set rest.advertise and raft.advertise",
        )
        .with_source(error)
    };
    if !local.ip().is_unspecified() {
        return Ok(local.to_string());
    }
    if let Some(peer) = toward {
        for peer in resolve(peer).await.unwrap_or_default() {
            if let Ok(ip) = source_toward(peer) {
                return Ok(SocketAddr::new(ip, local.port()).to_string());
            }
        }
    }
    let name = hub_platform::hostname().map_err(unknown)?;
    Ok(HostPort { host: name.to_ascii_lowercase(), port: local.port() }.to_string())
}

/// The source address of packets from this machine to `peer`. Nothing is sent.
fn source_toward(peer: SocketAddr) -> io::Result<IpAddr> {
    let any: SocketAddr =
        if peer.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { (std::net::Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(any)?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

/// All addresses of a name.
///
/// # Errors
/// The name cannot be resolved.
pub(crate) async fn resolve(peer: &HostPort) -> io::Result<Vec<SocketAddr>> {
    lookup(peer.to_string()).await
}

async fn lookup(peer: String) -> io::Result<Vec<SocketAddr>> {
    let found: Vec<_> = tokio::net::lookup_host(peer).await?.collect();
    Ok(found)
}

/// Where to ask for the other nodes that `peers` name (`host:port` each). One name may stand for all nodes,
/// and for others later: call this again for each attempt to reach them.
pub(crate) async fn resolve_peers(peers: &[String], listen: SocketAddr, advertised: &str) -> Vec<String> {
    let found =
        join_all(peers.iter().map(|peer| tokio::time::timeout(LOOKUP_TIMEOUT, lookup(peer.clone())))).await;
    let found = found.into_iter().map(|found| found.ok().and_then(Result::ok).unwrap_or_default());
    let named = peers.iter().zip(found).flat_map(|(peer, addresses)| expand_peer(peer, &addresses, listen));
    named.filter(|peer| peer != advertised).collect()
}

/// A name with several addresses stands for each of them except this node's own. As a name, only one would be
/// tried, and often that is this node.
fn expand_peer(peer: &str, addresses: &[SocketAddr], listen: SocketAddr) -> Vec<String> {
    let others: Vec<_> = addresses.iter().filter(|address| !is_local(**address, listen)).collect();
    if addresses.len() < 2 || others.is_empty() {
        return vec![peer.to_owned()];
    }
    others.iter().map(ToString::to_string).collect()
}

/// The nodes that form a new cluster, in an order on which they all agree, and this node's position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InitialCluster {
    /// `host:port` of every node, sorted.
    pub peers: Vec<String>,
    /// This node's position among them.
    pub me: usize,
}

impl InitialCluster {
    /// Whether this node founds the cluster.
    #[must_use]
    pub(crate) const fn is_founder(&self) -> bool {
        self.me == 0
    }

    pub(crate) fn others(&self) -> impl Iterator<Item = &String> {
        self.peers.iter().enumerate().filter(|(index, _)| *index != self.me).map(|(_, peer)| peer)
    }
}

/// Finds this node among the peers. A single name stands for all addresses that it resolves to; `None` while
/// there are fewer than `expect`.
///
/// # Errors
/// This node is not among them.
pub(crate) async fn initial_cluster(
    peers: &[HostPort],
    expect: usize,
    listen: SocketAddr,
    advertised: &str,
) -> Result<Option<InitialCluster>, CodedError> {
    let mut resolved: Vec<(String, Vec<SocketAddr>)> = Vec::new();
    for peer in peers {
        let addresses = resolve(peer).await.unwrap_or_default();
        if peers.len() == 1 && expect > 1 {
            resolved.extend(addresses.into_iter().map(|address| (address.to_string(), vec![address])));
        } else {
            resolved.push((peer.to_string(), addresses));
        }
    }
    resolved.sort();
    resolved.dedup();
    if resolved.len() < expect {
        return Ok(None);
    }
    let is_me = |(name, addresses): &(String, Vec<SocketAddr>)| {
        name == advertised || addresses.iter().any(|address| is_local(*address, listen))
    };
    let me = resolved.iter().position(is_me).ok_or_else(|| {
        let names: Vec<_> = resolved.iter().map(|(name, _)| name.as_str()).collect();
        let detail = format!("raft.peers ({}) does not name this node, {advertised}", names.join(", "));
        CodedError::new(code::CONFIG, detail)
    })?;
    Ok(Some(InitialCluster { peers: resolved.into_iter().map(|(name, _)| name).collect(), me }))
}

/// Whether `address` leads to the listener at `listen`.
fn is_local(address: SocketAddr, listen: SocketAddr) -> bool {
    let same_ip = || {
        if listen.ip().is_unspecified() {
            UdpSocket::bind((address.ip(), 0)).is_ok()
        } else {
            listen.ip() == address.ip()
        }
    };
    address.port() == listen.port() && same_ip()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(ports: &[u16]) -> Vec<HostPort> {
        ports.iter().map(|port| HostPort { host: "127.0.0.1".to_owned(), port: *port }).collect()
    }

    #[tokio::test]
    async fn all_nodes_agree_on_who_founds() {
        for (port, me) in [(8301, 0), (8302, 1), (8303, 2)] {
            let listen: SocketAddr = ([127, 0, 0, 1], port).into();
            let found = initial_cluster(&peers(&[8303, 8301, 8302]), 3, listen, &listen.to_string())
                .await
                .unwrap()
                .unwrap();
            assert_eq!(found.me, me);
            assert_eq!(found.peers[0], "127.0.0.1:8301");
            assert_eq!(found.others().count(), 2);
        }
    }

    #[tokio::test]
    async fn a_node_that_is_not_named_is_told_so() {
        let listen: SocketAddr = ([127, 0, 0, 1], 9999).into();
        let refused = initial_cluster(&peers(&[8301, 8302]), 2, listen, "127.0.0.1:9999").await.unwrap_err();
        assert_eq!(refused.code, code::CONFIG);
    }

    #[tokio::test]
    async fn a_name_waits_until_it_resolves_to_all() {
        let listen: SocketAddr = ([127, 0, 0, 1], 8301).into();
        assert_eq!(initial_cluster(&peers(&[8301]), 3, listen, "127.0.0.1:8301").await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_name_for_all_nodes_stands_for_each_of_the_others() {
        let at = |ip: u8| SocketAddr::from(([10, 0, 0, ip], 8300));
        let nodes = |addresses: &[SocketAddr]| expand_peer("hub:8300", addresses, at(2));
        assert_eq!(nodes(&[at(1), at(2), at(3)]), ["10.0.0.1:8300", "10.0.0.3:8300"]);
        assert_eq!(nodes(&[at(1)]), ["hub:8300"]);
        assert_eq!(nodes(&[]), ["hub:8300"], "it may resolve later");

        let peers = ["127.0.0.1:8301", "127.0.0.1:8302", "127.0.0.1:8303"].map(str::to_owned);
        let found = resolve_peers(&peers, ([127, 0, 0, 1], 8301).into(), "127.0.0.1:8301").await;
        assert_eq!(found, ["127.0.0.1:8302", "127.0.0.1:8303"]);
    }

    #[tokio::test]
    async fn a_listener_everywhere_is_reached_by_the_address_used_toward_its_peers() {
        let listens = SocketAddr::from(([0, 0, 0, 0], 8300));
        let peer = HostPort { host: "127.0.0.1".to_owned(), port: 1 };
        assert_eq!(reachable_addr(listens, Some(&peer)).await.unwrap(), "127.0.0.1:8300");
    }

    #[tokio::test]
    async fn a_taken_port_has_its_code_and_names_who_holds_it() {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = taken.local_addr().unwrap();
        let me = format!("(process {})", std::process::id());
        for refused in [
            listen("rest.listen", address).await.unwrap_err(),
            check_bindable("rest.listen", address).unwrap_err(),
        ] {
            assert_eq!(refused.code, code::PORT_IN_USE);
            assert!(refused.detail.contains(&me), "{refused}");
        }
        drop(taken);
        check_bindable("rest.listen", address).unwrap();
        check_bindable("rest.listen", address).unwrap();
    }
}
