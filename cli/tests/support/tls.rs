//! TLS for the servers of tests, with a certificate of a private authority.
//!
//! The fixtures are a P-256 authority, and a server's certificate for `localhost` and 127.0.0.1 signed by it,
//! both good for a hundred years; the authority's own key was thrown away.

use std::sync::Arc;

use anyhow::Context;
use hyper::Uri;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// The authority's certificate, as a path.
pub(crate) const AUTHORITY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/tls/authority.pem");
const CERTIFICATE: &[u8] = include_bytes!("../fixtures/tls/server.pem");
const KEY: &[u8] = include_bytes!("../fixtures/tls/server.key");

/// Takes TLS connections with the server's certificate; `protocols` is what it offers by ALPN.
pub(crate) fn acceptor(protocols: &[&str]) -> anyhow::Result<TlsAcceptor> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let chain = vec![CertificateDer::from_pem_slice(CERTIFICATE)?];
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(KEY)?)?;
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Speaks TLS in front of a server on this port, with a certificate that a private authority signed.
pub(crate) async fn tls_proxy(port: u16, protocols: &[&str]) -> anyhow::Result<(u16, JoinSet<()>)> {
    let acceptor = acceptor(protocols)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let own = listener.local_addr()?.port();
    let mut running = JoinSet::new();
    running.spawn(async move {
        let mut open = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            open.spawn(async move {
                let Ok(mut outer) = acceptor.accept(stream).await else { return };
                let Ok(mut inner) = TcpStream::connect(("127.0.0.1", port)).await else { return };
                let _ended = tokio::io::copy_bidirectional(&mut outer, &mut inner).await;
            });
        }
    });
    Ok((own, running))
}

/// The same in front of the HTTP server at `url`. Returns the proxy's URL, without a path.
pub(crate) async fn https_proxy(url: &str, protocol: &str) -> anyhow::Result<(String, JoinSet<()>)> {
    let port = url.parse::<Uri>()?.port_u16().context("no port")?;
    let (port, running) = tls_proxy(port, &[protocol]).await?;
    Ok((format!("https://localhost:{port}"), running))
}
