//! Chooses the server to ask: the one in the URL, or the one in a Redis Cluster that has this cluster's keys.

use std::time::Duration;

use parking_lot::{RwLock, RwLockWriteGuard};
use redis::aio::{ConnectionLike, ConnectionManager, ConnectionManagerConfig};
use redis::{
    Client, Cmd, ConnectionAddr, ConnectionInfo, Pipeline, RedisFuture, RedisResult, TlsCertificates, Value,
};

use super::fault::Fault;
use super::options::Options;

/// Time limit for a new connection.
const CONNECT: Duration = Duration::from_secs(1);
/// Maximum number of commands that wait to be written.
const WAITING: usize = 1_024;

/// One connection that many callers share; it is set up again when it breaks.
pub(super) struct Route {
    info: ConnectionInfo,
    authorities: Option<Vec<u8>>,
    config: ConnectionManagerConfig,
    link: RwLock<Link>,
}

struct Link {
    manager: ConnectionManager,
    /// The last known address of the keys, as reported by a server of a Redis Cluster.
    elsewhere: Option<String>,
    /// Whether that address is being used.
    follows: bool,
    /// The server that is receiving the keys, and its address.
    receiver: Option<(String, ConnectionManager)>,
}

/// The connection for one command.
pub(super) struct Connection {
    manager: ConnectionManager,
    /// Whether the server is still receiving the keys. Until it has them all, it takes commands for them only after `ASKING`.
    asks: bool,
}

impl Route {
    /// Uses the server in the URL; nothing is connected yet.
    pub(super) fn new(options: &Options) -> Result<Self, Fault> {
        let config = ConnectionManagerConfig::new()
            .set_connection_timeout(Some(CONNECT))
            .set_response_timeout(Some(CONNECT.max(options.timeout)))
            .set_pipeline_buffer_size(WAITING)
            // Callers do not wait for a second attempt: the service tries again.
            .set_number_of_retries(0);
        let info = options.endpoint.info();
        let authorities = options.authorities.clone();
        let manager = connect(info.clone(), authorities.as_ref(), &config)?;
        let link = RwLock::new(Link { manager, elsewhere: None, follows: false, receiver: None });
        Ok(Self { info, authorities, config, link })
    }

    fn link(&self) -> RwLockWriteGuard<'_, Link> {
        self.link.write()
    }

    pub(super) fn manager(&self) -> ConnectionManager {
        self.link.read().manager.clone()
    }

    /// The connection to the server that should have the keys.
    pub(super) fn connection(&self) -> Connection {
        Connection { manager: self.manager(), asks: false }
    }

    /// A connection to the server at this address, which is receiving the keys.
    pub(super) fn receiver(&self, address: &str) -> RedisResult<Connection> {
        let mut link = self.link();
        let manager = match link.receiver.clone() {
            Some((known, manager)) if known == address => manager,
            _ => self.connect(Some(address))?,
        };
        link.receiver = Some((address.to_owned(), manager.clone()));
        Ok(Connection { manager, asks: true })
    }

    /// Replaces the connection: one that broke unnoticed, or was refused once, does not recover by itself. In a Redis
    /// Cluster, this alternates between the server in the URL and the one that last had the keys, because either may be gone.
    pub(super) fn renew(&self) -> Result<(), Fault> {
        let mut link = self.link();
        let place = link.elsewhere.clone().filter(|_| !link.follows);
        link.manager = self.connect(place.as_deref())?;
        link.follows = place.is_some();
        link.receiver = None;
        Ok(())
    }

    /// Switches to the server at this address, which has the keys.
    pub(super) fn follow(&self, address: &str) -> RedisResult<()> {
        let mut link = self.link();
        // Another caller may have switched already.
        if !(link.follows && link.elsewhere.as_deref() == Some(address)) {
            link.manager = self.connect(Some(address))?;
            link.elsewhere = Some(address.to_owned());
            link.follows = true;
            link.receiver = None;
        }
        Ok(())
    }

    fn connect(&self, place: Option<&str>) -> RedisResult<ConnectionManager> {
        let info = self.info.clone();
        let addr = place.and_then(|place| at(info.addr(), place));
        let info = match addr {
            Some(addr) => info.set_addr(addr),
            None => info,
        };
        connect(info, self.authorities.as_ref(), &self.config)
    }
}

impl ConnectionLike for Connection {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        if !self.asks {
            return self.manager.req_packed_command(command);
        }
        Box::pin(async move {
            // Others use the connection, too, and `ASKING` applies only to the next command.
            let mut both = redis::pipe();
            both.cmd("ASKING").ignore().add_command(command.clone());
            let (answer,) = both.query_async(&mut self.manager).await?;
            Ok(answer)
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
    let client = match authorities {
        Some(pem) if matches!(info.addr(), ConnectionAddr::TcpTls { .. }) => {
            let certificates = TlsCertificates { client_tls: None, root_cert: Some(pem.clone()) };
            Client::build_with_tls(info, certificates)?
        }
        _ => Client::open(info)?,
    };
    ConnectionManager::new_lazy_with_config(client, config.clone())
}

/// The address `HOST:PORT`, reached in the same way as `like`. A server that does not know its own name omits the host.
fn at(like: &ConnectionAddr, place: &str) -> Option<ConnectionAddr> {
    let (name, port) = place.rsplit_once(':')?;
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
    fn a_server_that_does_not_know_its_name_is_where_the_url_says() {
        let like = ConnectionAddr::Tcp("cache".to_owned(), 6379);
        for (place, found) in [
            ("10.0.0.7:7001", Some(("10.0.0.7", 7001))),
            (":7001", Some(("cache", 7001))),
            ("?:7001", Some(("cache", 7001))),
            ("::1:7001", Some(("::1", 7001))),
            ("nowhere", None),
        ] {
            let found = found.map(|(host, port)| ConnectionAddr::Tcp(host.to_owned(), port));
            assert_eq!(at(&like, place), found, "{place}");
        }
    }
}
