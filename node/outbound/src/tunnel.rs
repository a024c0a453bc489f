//! Asks a proxy for a tunnel with `CONNECT`. The connector of hyper-util hides the proxy's status, which
//! tells a dead target from a refusal.

use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use hyper_util::rt::TokioIo;

use super::Socket;
use super::failure::ConnectFailure;

/// Turns a connection to the proxy into one to `destination`, which is `host:port`.
pub(super) async fn open(
    proxy: Box<dyn Socket>,
    credentials: Option<&HeaderValue>,
    destination: &str,
) -> Result<Box<dyn Socket>, ConnectFailure> {
    let mut request = Request::connect(destination).header(HOST, destination);
    if let Some(credentials) = credentials {
        request = request.header(PROXY_AUTHORIZATION, credentials);
    }
    let request = request.body(String::new()).map_err(|_| ConnectFailure::NoHost)?;
    let broken = |error: hyper::Error| ConnectFailure::Proxy(error.into());
    let (mut sender, connection) = http1::handshake(TokioIo::new(proxy)).await.map_err(broken)?;
    let established = async {
        let status = sender.send_request(request).await.map_err(broken)?.status();
        if status.is_success() { Ok(()) } else { Err(ConnectFailure::Tunnel(status)) }
    };
    let upgraded = async { Ok(connection.without_shutdown().await) };
    let ((), parts) = tokio::try_join!(established, upgraded)?;
    Ok(parts.map_err(broken)?.io.into_inner())
}
