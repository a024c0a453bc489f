//! Three subscribers: one is pushed to, one pulls, and one defers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, channel::mpsc};
use http_body_util::BodyExt;
use hub_chaos_tests::cluster::Cluster;
use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use parking_lot::Mutex;
use serde_json::json;
use tokio::net::TcpListener;

use super::api::Api;
use super::ledger::{Delivery, Ledger};
use super::server::serve;

const LEASE_SECONDS: u32 = 5;
const DEFERRED_WORK: Duration = Duration::from_millis(200);

pub(super) struct Subscribers(TcpListener);

impl Subscribers {
    pub(super) async fn register(cluster: &Cluster, api: &Api) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        for name in ["pushed", "deferring"] {
            cluster.register(name, &format!("http://{}/{name}", listener.local_addr()?)).await?;
        }
        api.register_pull("pulled").await?;
        Ok(Self(listener))
    }

    /// Runs until one of them fails.
    pub(super) async fn run(self, api: &Api, ledger: &Arc<Mutex<Ledger>>) -> anyhow::Result<()> {
        let (queue, deferred) = mpsc::unbounded();
        let work = deferred.map(Ok).try_for_each_concurrent(None, |delivery| async move {
            tokio::time::sleep(DEFERRED_WORK).await;
            ack_or_nack(api, ledger, delivery).await
        });
        let shared = Arc::clone(ledger);
        let server = serve(self.0, move |request| respond(request, Arc::clone(&shared), queue.clone()));
        tokio::try_join!(server, work, pull(api, ledger)).map(drop)
    }
}

async fn respond(
    request: Request<Incoming>,
    ledger: Arc<Mutex<Ledger>>,
    queue: mpsc::UnboundedSender<Delivery>,
) -> anyhow::Result<Response<String>> {
    let defers = request.uri().path().starts_with("/deferring/");
    let delivery = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    let response = if defers {
        queue.unbounded_send(delivery)?;
        Response::builder().status(202).header("hub-defer", LEASE_SECONDS)
    } else {
        Response::builder().status(if ledger.lock().attempt(&delivery) { 200 } else { 500 })
    };
    Ok(response.body(String::new())?)
}

async fn pull(api: &Api, ledger: &Mutex<Ledger>) -> anyhow::Result<()> {
    loop {
        let deliveries: Vec<Delivery> =
            serde_json::from_value(api.receive("pulled", LEASE_SECONDS).await?.into())?;
        try_join_all(deliveries.into_iter().map(|delivery| ack_or_nack(api, ledger, delivery))).await?;
    }
}

async fn ack_or_nack(api: &Api, ledger: &Mutex<Ledger>, delivery: Delivery) -> anyhow::Result<()> {
    let Delivery { id, attempt, .. } = &delivery;
    if ledger.lock().attempt(&delivery) {
        return api.post(&format!("/messages/{id}/ack"), &json!({})).await.map(drop);
    }
    let nack =
        api.call(Method::POST, &format!("/messages/{id}/nack"), Some(&json!({ "attempt": attempt }))).await?;
    // 409: the lease has ended meanwhile.
    anyhow::ensure!(matches!(nack.status, 200 | 409), "{nack:?}");
    Ok(())
}
