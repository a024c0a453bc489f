//! What lives around the cluster: its services, their clients, and the history.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::{StreamExt, stream};
use hub_chaos_tests::address;
use hub_chaos_tests::bank::Bank;
use hub_chaos_tests::client::Client;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::history::{Event, Recorder, TENANT_LIMIT};
use hub_chaos_tests::test_dir::TestDir;
use hyper::Method;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::patterns::api::Api;

/// The subject of the cluster's token.
pub(super) const SENDER: &str = "sender";
pub(super) const PUSHED: &str = "pushed";
pub(super) const STRICT: &str = "strict";
pub(super) const DEFERRING: &str = "deferring";
/// It has few workers, and a slow handler.
pub(super) const SLOW: &str = "slow";
pub(super) const PULLED: &str = "pulled";
/// A pull service with a limit for each tenant. An operator has set it, and the service asks for another one.
pub(super) const LIMITED: &str = "limited";
/// A pull service that nobody polls before the last fault is over.
pub(super) const ARCHIVE: &str = "archive";
pub(super) const TOPIC: &str = "events";
pub(super) const SUBSCRIBERS: [&str; 3] = [PUSHED, DEFERRING, PULLED];
/// The tenant of [`PUSHED`] whose endpoint is down from time to time.
pub(super) const FAILING_TENANT: &str = "failing";
pub(super) const BALANCE: i64 = 1_000_000;

/// After this time, a request is repeated at the next node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Without it, the repeats of all waiting jobs would take the processors from a cluster that recovers.
const BACKOFF: Duration = Duration::from_millis(200);

pub(super) struct World {
    /// For senders and operators.
    pub(super) api: Api,
    /// By service. With another token than their own, each of their calls would add to the audit log.
    pub(super) consumers: HashMap<&'static str, Api>,
    pub(super) history: Arc<Recorder>,
    /// The port of all pushed services. `serve_pushes` takes connections from it.
    pub(super) listener: std::net::TcpListener,
    /// Whether every message of [`FAILING_TENANT`] fails at the moment.
    pub(super) is_tenant_down: Arc<AtomicBool>,
    pub(super) banks: [Bank; 2],
    pub(super) token: String,
    pub(super) folder: PathBuf,
    healed: watch::Sender<bool>,
}

impl World {
    /// Registers all services.
    pub(super) async fn start(dir: &TestDir, cluster: &Cluster, history: Recorder) -> anyhow::Result<Self> {
        let api_of = |service| {
            let client = Client::new(service)?.with_timeout(REQUEST_TIMEOUT);
            anyhow::Ok(Api::new(cluster)?.with_client(client).with_backoff(BACKOFF))
        };
        let api = api_of(SENDER)?;
        let mut consumers = HashMap::new();
        for service in [DEFERRING, PULLED, LIMITED, ARCHIVE] {
            consumers.insert(service, api_of(service)?);
        }

        let urls = cluster.urls()?;
        let open_bank =
            |number| Bank::open(number, address::banks(), dir.path(), None, &urls, &cluster.client, BALANCE);
        let banks = [open_bank(1).await?, open_bank(2).await?];

        let listener = TcpListener::bind((address::loopback(9), 0)).await?.into_std()?;
        let url = format!("http://{}", listener.local_addr()?);
        let pushed = [PUSHED, STRICT, DEFERRING, SLOW, SENDER].map(|name| (name, url.clone()));
        for (name, url) in pushed.into_iter().chain(banks.iter().map(|bank| (&*bank.name, bank.url()))) {
            let ordering = if name == STRICT { "strict" } else { "skip_dead_letters" };
            let mut registration = Cluster::registration(name, &url);
            registration["delivery"]["ordering"] = json!(ordering);
            api.post("/services/register", &registration).await?;
        }
        api.register_pull(PULLED).await?;
        api.register_pull(ARCHIVE).await?;
        api.register_pull(LIMITED).await?;
        let limit = json!({ "delivery": { "tenant_concurrency": TENANT_LIMIT } });
        api.call(Method::PATCH, &format!("/services/{LIMITED}"), Some(&limit)).await?.success()?;

        api.put(&format!("/topics/{TOPIC}")).await?;
        for subscriber in SUBSCRIBERS {
            api.put(&format!("/topics/{TOPIC}/subscriptions/{subscriber}")).await?;
        }

        let (token, folder) = (cluster.client.token().to_owned(), dir.path().to_owned());
        Ok(Self {
            api,
            consumers,
            history: Arc::new(history),
            listener,
            is_tenant_down: Arc::default(),
            banks,
            token,
            folder,
            healed: watch::Sender::new(false),
        })
    }

    pub(super) fn record(&self, event: Event) {
        self.history.record(event);
    }

    /// Records a failure for the checker, so that the run goes on and shows what else is wrong.
    pub(super) fn report(&self, what: &str, result: anyhow::Result<()>) {
        if let Err(error) = result {
            self.record(Event::Unexpected(format!("{what}: {error:#}")));
        }
    }

    pub(super) fn declare_healed(&self) {
        self.record(Event::Healed);
        self.healed.send_replace(true);
    }

    pub(super) fn is_healed(&self) -> bool {
        *self.healed.borrow()
    }

    /// Sleeps, but not beyond the end of the last fault.
    pub(super) async fn linger(&self, duration: Duration) {
        let _ = tokio::time::timeout(duration, self.healed.subscribe().wait_for(|healed| *healed)).await;
    }

    /// Begins a job at this pace, up to `limit` at a time. The last one begins after the last fault.
    pub(super) async fn repeat(
        &self,
        name: &str,
        pace: Duration,
        limit: usize,
        job: impl AsyncFn(usize) -> anyhow::Result<()>,
    ) {
        let numbers = stream::unfold(Some(0), async |number| {
            let number = number?;
            self.linger(pace).await;
            Some((number, (!self.is_healed()).then_some(number + 1)))
        });
        numbers
            .for_each_concurrent(limit, async |number| {
                self.report(&format!("{name} {number}"), job(number).await)
            })
            .await;
    }
}

/// A call that changes the state of a message. Returns whether it did. It does not if an earlier try or
/// something else has moved the message on (409), or retention has even deleted it since (404).
pub(super) async fn change(api: &Api, path: &str, body: Option<&Value>) -> anyhow::Result<bool> {
    let response = api.call(Method::POST, path, body).await?;
    anyhow::ensure!(matches!(response.status, 200 | 404 | 409), "{path}: {response:?}");
    Ok(response.is_success())
}
