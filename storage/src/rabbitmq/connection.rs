//! Connections to the broker. They do not reconnect by themselves: the service opens new ones.

use std::convert::identity;
use std::time::Duration;

use lapin::uri::AMQPUri;
use lapin::{Channel, Connection, ConnectionProperties};

use super::error::Error;
use super::options::Options;
use super::transport::{Layer, Transport, open_stream};

/// Time limit for connecting, including the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for one call on a connection.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for closing a connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens a connection with the name `name`.
pub(super) async fn open(options: &Options, name: String) -> Result<Connection, Error> {
    connect(options.uri()?, options.authorities.clone(), name, identity).await
}

/// The same without the options of a node.
pub(super) async fn connect(
    uri: AMQPUri,
    authorities: Option<String>,
    name: String,
    layer: Layer,
) -> Result<Connection, Error> {
    let properties = ConnectionProperties::default().with_connection_name(name.into());
    let connecting = Connection::connector(
        uri,
        Transport::runtime(),
        async move |uri, _runtime| {
            // The connection's own thread waits here, and must not outlive our timeout.
            let connected =
                tokio::time::timeout(CONNECT_TIMEOUT, open_stream(&uri, authorities.as_deref(), layer)).await;
            let late = |_| std::io::Error::from(std::io::ErrorKind::TimedOut);
            Ok(connected.map_err(late)??)
        },
        properties,
    );
    match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
        Ok(connection) => connection.map_err(Error::connecting),
        Err(_) => Err(Error::Timeout("connect")),
    }
}

pub(super) async fn channel(connection: &Connection) -> Result<Channel, Error> {
    with_timeout("open a channel", connection.create_channel()).await
}

/// Closes the connection; ignores whether that succeeds.
pub(super) async fn close(connection: &Connection) {
    let closing = connection.close(200, "the hub is done".into());
    drop(tokio::time::timeout(CLOSE_TIMEOUT, closing).await);
}

/// Makes one call with a deadline.
pub(super) async fn with_timeout<T>(
    during: &'static str,
    call: impl Future<Output = lapin::Result<T>>,
) -> Result<T, Error> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(result) => result.map_err(Error::during(during)),
        Err(_) => Err(Error::Timeout(during)),
    }
}
