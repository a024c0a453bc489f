//! `bridge`: carries messages between RabbitMQ and the hub, until it is stopped. Each route has a connection
//! of its own.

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

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{try_join_all, try_join3};
use futures::stream;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use hub_node::config::file_name;
use hub_node_workers::lifecycle::Signals;
use hub_storage::rabbitmq::bridge::Endpoint;
use inbound::Inbound;
use message_hub_client::{RelayReportInput, source};
use monitor::RouteMonitor;
use outbound::Outbound;
use prefetch::MAX_PREFETCH;
use prometheus::Registry;
use replies::ReplyPublisher;
use routes::Routes;
use secrecy::SecretString;
use supervisor::{Bridge, Supervisor};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::args::ClientArgs;
use crate::daemon::{self, Health, OnRefusedToken, Probes, Refusals, Reporter, STOP_TIMEOUT};
use crate::{Failure, arg_parsers, definition, output, time_args};

/// Kubernetes kills a process 30 seconds after SIGTERM.
const STOP_TIMEOUT_WITH_REPLIES: Duration = Duration::from_secs(25);

const STOP_TIMEOUT_WARNING: &str = "warning: the stop has timed out: any unacked messages will be delivered again, \
                                    unless they have reached their queue's delivery limit, and callers that still \
                                    wait get no reply";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The routes, in YAML or JSON; - for standard input.
    #[arg(long, short, value_name = "FILE")]
    file: String,
    /// The applications' RabbitMQ: amqp://USER:PASSWORD@HOST/VHOST, or amqps:// for TLS. For failover, list
    /// the URLs of several nodes, separated by commas.
    #[arg(
        long,
        env = "MESSAGE_HUB_BRIDGE_BROKER",
        hide_env_values = true,
        value_name = "URL",
        required_unless_present = "broker_file"
    )]
    broker: Option<SecretString>,
    /// A file that holds those URLs; it takes precedence.
    #[arg(long, value_name = "FILE", value_parser = file_name())]
    broker_file: Option<PathBuf>,
    /// Certificate authorities (PEM) that may have signed the broker's certificate, besides the public ones.
    #[arg(long, value_name = "FILE", value_parser = file_name())]
    broker_ca_file: Option<PathBuf>,
    /// The sender of the messages from queues [default: the service of the token]
    #[arg(long, value_name = "SERVICE")]
    sender: Option<ServiceName>,
    /// Serve /metrics, /livez and /readyz at this address, such as 0.0.0.0:9464.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// How long open work may take after SIGTERM; a second signal ends it [default: 5s, or 25s with replies]
    #[arg(long, value_name = "DURATION", value_parser = time_args::parse_duration)]
    stop_timeout: Option<Duration>,
    #[command(flatten)]
    client: ClientArgs,
}

impl Args {
    fn broker(&self) -> Result<Endpoint, Failure> {
        let (option, url) =
            daemon::server_url("--broker", self.broker.as_ref(), self.broker_file.as_deref())?;
        let authorities = arg_parsers::optional_path(self.broker_ca_file.as_deref())?
            .as_deref()
            .map(arg_parsers::read_text)
            .transpose()?;

        // The parser's error may quote the password.
        Endpoint::new(url, authorities).map_err(|_| Failure::Usage(format!("{option}: must be a URL such as amqp://USER:PASSWORD@HOST:5672/VHOST, with its parts percent-encoded, or several such URLs separated by commas")))
    }
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let routes: Routes = definition::read_as(&args.file)?;
    let bridge = Bridge {
        broker: args.broker()?,
        client: args.client.client()?.one_round().telling(|_| {}),
        sender: args.sender,
        stop: CancellationToken::new(),
        on_refused_token: OnRefusedToken::choose(args.listen, &args.client)?.into(),
    };
    let default_timeout = if routes.have_replies() { STOP_TIMEOUT_WITH_REPLIES } else { STOP_TIMEOUT };
    let mut signals = Signals::catch().map_err(Failure::failed)?;

    let mut probes = Probes { registry: Registry::new(), parts: Vec::new() };
    let refusals = Arc::<Refusals>::default();
    let mut supervise = |name: String| -> Result<_, Failure> {
        let monitor =
            RouteMonitor::register(name, &probes.registry, Arc::clone(&refusals)).map_err(Failure::failed)?;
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
    let reporter = reporter(&bridge, &names, probes.parts.clone())?.with_refusals(refusals);

    let routing = try_join3(
        try_join_all(inbound),
        try_join_all(replies),
        try_join_all(outbound.iter().map(Outbound::run)),
    );
    let stop_timeout = async {
        signals.next().await;
        bridge.stop.cancel();
        tokio::select! {
            () = sleep(args.stop_timeout.unwrap_or(default_timeout)) => {}
            _ = signals.next() => {}
        }
    };
    let bridging = Box::pin(async {
        let result = tokio::select! {
            result = routing => result.map(drop),
            () = stop_timeout => {
                output::note(STOP_TIMEOUT_WARNING);
                Ok(())
            }
            never = reporter.run() => match never {},
        };

        // A bridge that is refused at its start must not show as silent.
        reporter.report_stop().await;
        result
    });
    probes.serve_during(args.listen, bridging).await
}

/// Bridges with the same routes stand in for each other, like the relays of one table.
fn reporter(bridge: &Bridge, names: &[String], routes: Vec<Arc<Health>>) -> Result<Reporter, Failure> {
    let id = convert::hash(&Vec::from_iter(names.iter().map(String::as_str)));
    let state = move || RelayReportInput {
        bridge: true,
        table_id: Some(id.clone()),
        failing_seconds: routes.iter().map(|route| route.failing_seconds()).max().unwrap_or_default(),
        ..RelayReportInput::default()
    };
    Ok(Reporter::new(&bridge.client, bridge.sender.clone(), state)?)
}

fn now() -> Timestamp {
    Timestamp::EPOCH.plus(source::since_epoch())
}
