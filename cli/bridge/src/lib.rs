//! The bridge, which carries messages between RabbitMQ and the hub. Each route has a connection of its own.

mod convert;
mod inbound;
mod leases;
mod monitor;
mod outbound;
mod prefetch;
mod replies;
mod requests;
mod routes;
mod supervisor;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{try_join_all, try_join3};
use futures::stream;
use hub_core::time::Timestamp;
use hub_daemon::{Error, Health, OnRefusedToken, Options, Probes, Refusals, Reporter, STOP_TIMEOUT};
use hub_storage::rabbitmq::bridge::Endpoint;
use hub_types::relay::RelayReportInput;
use inbound::Inbound;
use message_hub_client::source;
use monitor::RouteMonitor;
use outbound::Outbound;
use prefetch::MAX_PREFETCH;
use prometheus::Registry;
use replies::ReplyPublisher;
pub use routes::Routes;
use supervisor::{Bridge, Supervisor};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Kubernetes kills a process 30 seconds after SIGTERM.
const STOP_TIMEOUT_WITH_REPLIES: Duration = Duration::from_secs(25);

const STOP_TIMEOUT_WARNING: &str = "warning: the stop has timed out: any unacked messages will be delivered again, \
                                    unless they have reached their queue's delivery limit, and callers that still \
                                    wait get no reply";

pub struct Config {
    pub routes: Routes,
    pub broker: Endpoint,
    /// How long open work may take after the first signal. The default depends on the routes.
    pub stop_timeout: Option<Duration>,
}

/// Runs the routes. The first signal begins the stop, and a second one ends the work that is still open.
pub async fn run(config: Config, options: Options, mut next_signal: impl AsyncFnMut()) -> Result<(), Error> {
    let Config { routes, broker, stop_timeout } = config;
    let bridge = Bridge {
        broker,
        client: options.client.one_round(),
        sender: options.sender.clone(),
        stop: CancellationToken::new(),
        on_refused_token: OnRefusedToken::choose(&options).into(),
    };
    let default_timeout = if routes.have_replies() { STOP_TIMEOUT_WITH_REPLIES } else { STOP_TIMEOUT };

    let mut probes = Probes { registry: Registry::new(), parts: Vec::new() };
    let refusals = Arc::<Refusals>::default();
    let mut supervise = |name: String| -> prometheus::Result<_> {
        let monitor = RouteMonitor::register(name, &probes.registry, Arc::clone(&refusals), options.log)?;
        probes.parts.push(Arc::clone(&monitor.health));
        Ok(Supervisor { bridge: &bridge, monitor })
    };
    let names = routes.names();
    let (mut inbound, mut replies, mut outbound) = (Vec::new(), Vec::new(), Vec::new());
    for route in routes.to_hub {
        let supervisor = supervise(route.name())?;
        let mut requests = None;
        if let Some(templates) = route.reply.get() {
            let (sender, mut receiver) = mpsc::channel(MAX_PREFETCH.into());
            let publisher =
                ReplyPublisher::new(supervise(format!("replies for {}", route.name()))?, templates.clone());
            replies.push(publisher.run(stream::poll_fn(move |context| receiver.poll_recv(context))));
            requests = Some(sender);
        }
        inbound.push(Inbound::new(supervisor, route, requests).run());
    }
    for route in routes.from_hub {
        outbound.push(Outbound::new(supervise(route.name())?, route));
    }
    let reporter = reporter(&options, &names, probes.parts.clone())?.with_refusals(refusals);

    let routing = try_join3(
        try_join_all(inbound),
        try_join_all(replies),
        try_join_all(outbound.iter().map(Outbound::run)),
    );
    let stop_deadline = async {
        next_signal().await;
        bridge.stop.cancel();
        tokio::select! {
            () = sleep(stop_timeout.unwrap_or(default_timeout)) => {}
            () = next_signal() => {}
        }
    };
    let bridging = Box::pin(async {
        let result = tokio::select! {
            result = routing => result.map(drop),
            () = stop_deadline => {
                (options.log)(STOP_TIMEOUT_WARNING);
                Ok(())
            }
            never = reporter.run() => match never {},
        };

        // A bridge that is refused at its start must not show as silent.
        reporter.report_stop().await;
        Ok(result?)
    });
    probes.serve_during(&options, bridging).await
}

/// Bridges with the same routes stand in for each other, like the relays of one table.
fn reporter(options: &Options, names: &[String], routes: Vec<Arc<Health>>) -> Result<Reporter, Error> {
    let id = convert::hash(&Vec::from_iter(names.iter().map(String::as_str)));
    let state = move || RelayReportInput {
        bridge: true,
        table_id: Some(id.clone()),
        failing_seconds: routes.iter().map(|route| route.failing_seconds()).max().unwrap_or_default(),
        ..RelayReportInput::default()
    };
    Ok(Reporter::new(options, state)?)
}

fn now() -> Timestamp {
    Timestamp::EPOCH.plus(source::since_epoch())
}
