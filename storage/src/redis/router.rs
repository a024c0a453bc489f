//! Chooses the server to ask: the one in the URL, or the one in a Redis Cluster that has this cluster's keys.

use std::time::Duration;

use parking_lot::RwLock;
use redis::aio::{ConnectionLike, ConnectionManager, ConnectionManagerConfig};
use redis::{
    Client, Cmd, ConnectionAddr, ConnectionInfo, Pipeline, RedisFuture, RedisResult, TlsCertificates, Value,
};

use super::endpoint::Endpoint;
use super::error::ClientError;
use super::options::Options;
use crate::ServerUrl;

/// Time limit for a new connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of commands that wait to be written.
const MAX_PENDING_COMMANDS: usize = 1_024;

/// One connection that many callers share; it is set up again when it breaks.
pub(super) struct Router {
    url: Option<ServerUrl>,
    info: RwLock<ConnectionInfo>,
    authorities: Option<Vec<u8>>,
    config: ConnectionManagerConfig,
    state: RwLock<RouterState>,
}

struct RouterState {
    manager: ConnectionManager,
    /// The last known address of the keys, as reported by a server of a Redis Cluster.
    moved_to: Option<String>,
    /// Whether that address is being used.
    follows_redirect: bool,
    /// The server that is receiving the keys, and its address.
    importing: Option<(String, ConnectionManager)>,
}

/// The connection for one command.
pub(super) struct Connection {
    manager: ConnectionManager,
    /// Whether the server is still receiving the keys. Until it has them all, it takes commands for them only
    /// after `ASKING`.
    needs_asking: bool,
}

impl Router {
    /// Uses the server in the URL; nothing is connected yet.
    pub(super) fn new(options: &Options) -> Result<Self, ClientError> {
        let config = ConnectionManagerConfig::new()
            .set_connection_timeout(Some(CONNECT_TIMEOUT))
            .set_response_timeout(Some(CONNECT_TIMEOUT.max(options.timeout)))
            .set_pipeline_buffer_size(MAX_PENDING_COMMANDS)
            // Callers do not wait for a second attempt: the service tries again.
            .set_number_of_retries(0);
        let info = options.endpoint.info();
        let authorities = options.authorities.clone();
        let manager = connect(info.clone(), authorities.as_ref(), &config)?;
        let state =
            RwLock::new(RouterState { manager, moved_to: None, follows_redirect: false, importing: None });
        Ok(Self { url: options.url.clone(), info: RwLock::new(info), authorities, config, state })
    }

    pub(super) fn manager(&self) -> ConnectionManager {
        self.state.read().manager.clone()
    }

    /// The connection to the server that should have the keys.
    pub(super) fn connection(&self) -> Connection {
        Connection { manager: self.manager(), needs_asking: false }
    }

    /// A connection to the server at this address, which is receiving the keys.
    pub(super) fn importing_connection(&self, address: &str) -> RedisResult<Connection> {
        let mut state = self.state.write();
        let manager = match state.importing.clone() {
            Some((current, manager)) if current == address => manager,
            _ => self.connect(Some(address))?,
        };
        state.importing = Some((address.to_owned(), manager.clone()));
        Ok(Connection { manager, needs_asking: true })
    }

    /// Reads the URL's file again, for the next connection.
    pub(super) async fn reload_url(&self) {
        if let Some(url) = &self.url
            && let Some(endpoint) = url.reload(|url| Endpoint::parse(url).ok()).await
        {
            *self.info.write() = endpoint.info();
        }
    }

    /// Replaces the connection: one that broke unnoticed, or was refused once, does not recover by itself. In
    /// a Redis Cluster, this alternates between the server in the URL and the one that last had the keys,
    /// because either may be gone.
    pub(super) fn reconnect(&self) -> Result<(), ClientError> {
        let mut state = self.state.write();
        let address = state.moved_to.clone().filter(|_| !state.follows_redirect);
        state.manager = self.connect(address.as_deref())?;
        state.follows_redirect = address.is_some();
        state.importing = None;
        Ok(())
    }

    /// Switches to the server at this address, which has the keys.
    pub(super) fn follow_redirect(&self, address: &str) -> RedisResult<()> {
        let mut state = self.state.write();
        // Another caller may have switched already.
        if !(state.follows_redirect && state.moved_to.as_deref() == Some(address)) {
            state.manager = self.connect(Some(address))?;
            state.moved_to = Some(address.to_owned());
            state.follows_redirect = true;
            state.importing = None;
        }
        Ok(())
    }

    fn connect(&self, address: Option<&str>) -> RedisResult<ConnectionManager> {
        let info = self.info.read().clone();
        let addr = address.and_then(|address| parse_address(info.addr(), address));
        let info = match addr {
            Some(addr) => info.set_addr(addr),
            None => info,
        };
        connect(info, self.authorities.as_ref(), &self.config)
    }
}

impl ConnectionLike for Connection {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        if !self.needs_asking {
            return self.manager.req_packed_command(command);
        }
        Box::pin(async move {
            // Others use the connection, too, and `ASKING` applies only to the next command.
            let mut both = redis::pipe();
            both.cmd("ASKING").ignore().add_command(command.clone());
            let (response,) = both.query_async(&mut self.manager).await?;
            Ok(response)
        })
    }

    /// The hub sends no pipelines.
    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.manager.req_packed_commands(pipeline, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.manager.get_db()
    }
}

fn connect(
    info: ConnectionInfo,
    authorities: Option<&Vec<u8>>,
    config: &ConnectionManagerConfig,
) -> RedisResult<ConnectionManager> {
    let client = if matches!(info.addr(), ConnectionAddr::TcpTls { .. }) {
        let pem = authorities.cloned().unwrap_or_else(|| hub_tls::public_authorities().into_bytes());
        Client::build_with_tls(info, TlsCertificates { client_tls: None, root_cert: Some(pem) })?
    } else {
        Client::open(info)?
    };
    ConnectionManager::new_lazy_with_config(client, config.clone())
}

/// The address `HOST:PORT`, reached in the same way as `like`. A server that does not know its own name omits
/// the host.
fn parse_address(like: &ConnectionAddr, address: &str) -> Option<ConnectionAddr> {
    let (name, port) = address.rsplit_once(':')?;
    let port = port.parse().ok()?;
    let host = |own: &str| if matches!(name, "" | "?") { own.to_owned() } else { name.to_owned() };
    match like {
        ConnectionAddr::Tcp(own, _) => Some(ConnectionAddr::Tcp(host(own), port)),
        ConnectionAddr::TcpTls { host: own, insecure, tls_params, .. } => Some(ConnectionAddr::TcpTls {
            host: host(own),
            port,
            insecure: *insecure,
            tls_params: tls_params.clone(),
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_without_a_host_uses_the_host_of_the_url() {
        let like = ConnectionAddr::Tcp("cache".to_owned(), 6379);
        for (address, found) in [
            ("10.0.0.7:7001", Some(("10.0.0.7", 7001))),
            (":7001", Some(("cache", 7001))),
            ("?:7001", Some(("cache", 7001))),
            ("::1:7001", Some(("::1", 7001))),
            ("nowhere", None),
        ] {
            let found = found.map(|(host, port)| ConnectionAddr::Tcp(host.to_owned(), port));
            assert_eq!(parse_address(&like, address), found, "{address}");
        }
    }
}
