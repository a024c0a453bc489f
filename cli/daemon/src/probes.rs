//! Serves `/livez`, `/readyz` and `/metrics`.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus::{Registry, TEXT_FORMAT, TextEncoder};
use tokio::net::TcpListener;

use crate::{Error, Health, Options};

pub struct Probes {
    pub registry: Registry,
    /// The process is ready while all of these are.
    pub parts: Vec<Arc<Health>>,
}

impl Probes {
    /// Runs `work`, and serves meanwhile if there is an address.
    pub async fn serve_during(
        self,
        options: &Options,
        work: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let Some(address) = options.listen else { return work.await };
        let cannot_listen = |source| Error::Listen { address, source };
        let listener = TcpListener::bind(address).await.map_err(cannot_listen)?;
        (options.log)(&format!("listening on http://{}", listener.local_addr().map_err(cannot_listen)?));

        let router = Router::new()
            .route("/livez", get("ok"))
            .route("/readyz", get(readiness))
            .route("/metrics", get(metrics))
            .with_state(Arc::new(self));
        tokio::select! {
            result = work => result,
            result = axum::serve(listener, router) => result.map_err(cannot_listen),
        }
    }
}

async fn readiness(State(probes): State<Arc<Probes>>) -> (StatusCode, &'static str) {
    if probes.parts.iter().all(|part| part.is_ready()) {
        (StatusCode::OK, "ok")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready: see the log")
    }
}

async fn metrics(State(probes): State<Arc<Probes>>) -> Response {
    match TextEncoder::new().encode_to_string(&probes.registry.gather()) {
        Ok(text) => ([(CONTENT_TYPE, TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
