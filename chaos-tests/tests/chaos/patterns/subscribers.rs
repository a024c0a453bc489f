//! Three subscribers: one is pushed to, one pulls, and one defers.

use std::sync::Arc;
use std::time::Duration;

use axum::routing::post;
use axum::{Json, Router};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, channel::mpsc};
use hub_chaos_tests::cluster::Cluster;
use hyper::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use tokio::net::TcpListener;

use super::api::Api;
use super::ledger::{Delivery, Ledger};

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
        let shared = Arc::clone(ledger);
        let process = |Json(delivery): Json<Delivery>| async move {
            if shared.lock().attempt(&delivery) { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR }
        };
        let (queue, deferred) = mpsc::unbounded();
        let defer = |Json(delivery): Json<Delivery>| async move {
            let status = queue
                .unbounded_send(delivery)
                .map_or(StatusCode::SERVICE_UNAVAILABLE, |()| StatusCode::ACCEPTED);
            (status, [("hub-defer", LEASE_SECONDS)])
        };
        let router =
            Router::new().route("/pushed/messages", post(process)).route("/deferring/messages", post(defer));
        let work = deferred.map(Ok).try_for_each_concurrent(None, |delivery| async move {
            tokio::time::sleep(DEFERRED_WORK).await;
            ack_or_nack(api, ledger, delivery).await
        });
        tokio::try_join!(async { Ok(axum::serve(self.0, router).await?) }, work, pull(api, ledger)).map(drop)
    }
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
