//! `bridge`: carries messages between RabbitMQ and the hub, until it is stopped.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use hub_bridge::Config;
use hub_core::id::ServiceName;
use hub_node::config::file_name;
use hub_node_workers::lifecycle::Signals;
use hub_storage::rabbitmq::bridge::Endpoint;
use secrecy::SecretString;

use crate::args::ClientArgs;
use crate::{Failure, arg_parsers, daemon_args, definition, time_args};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The routes, in YAML or JSON; - for standard input.
    #[arg(long, short, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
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
            daemon_args::server_url("--broker", self.broker.as_ref(), self.broker_file.as_deref())?;
        let authorities = arg_parsers::optional_path(self.broker_ca_file.as_deref())?
            .as_deref()
            .map(arg_parsers::read_text)
            .transpose()?;

        // The parser's error may quote the password.
        Endpoint::new(url, authorities).map_err(|_| Failure::Usage(format!("{option}: must be a URL such as amqp://USER:PASSWORD@HOST:5672/VHOST, with its parts percent-encoded, or several such URLs separated by commas")))
    }
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let config = Config {
        routes: definition::read_as(&args.file)?,
        broker: args.broker()?,
        stop_timeout: args.stop_timeout,
    };
    let options = daemon_args::options(&args.client, args.sender, args.listen)?;

    let mut signals = Signals::catch().map_err(Failure::failed)?;
    let next_signal = async || {
        signals.next().await;
    };
    Ok(hub_bridge::run(config, options, next_signal).await?)
}
