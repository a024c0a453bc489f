//! An HTTP server for services that live in the test.

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Runs until it is dropped.
pub(crate) async fn serve<F>(
    listener: TcpListener,
    respond: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<Response<String>>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await?;
        let builder = auto::Builder::new(TokioExecutor::new());
        connections
            .spawn(builder.serve_connection(TokioIo::new(stream), service_fn(respond.clone())).into_owned());
        while connections.try_join_next().is_some() {}
    }
}
