//! `relay`: sends the rows of an application's outbox table to the hub, until it is stopped.

use std::net::SocketAddr;
use std::path::PathBuf;

use hub_core::id::ServiceName;
use hub_node::config::file_name;
use hub_node_workers::lifecycle::Signals;
use hub_storage::outgoing::Database;
use secrecy::SecretString;

use crate::args::ClientArgs;
use crate::{Failure, daemon_args, output};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The application's database: postgres://…, sqlite:///FILE, or the path of a file.
    #[arg(
        long,
        env = "MESSAGE_HUB_RELAY_DATABASE",
        hide_env_values = true,
        value_name = "URL",
        required_unless_present = "database_file"
    )]
    database: Option<SecretString>,
    /// A file that holds that URL; it takes precedence.
    #[arg(long, value_name = "FILE", value_parser = file_name())]
    database_file: Option<PathBuf>,
    /// The sender of rows that name none [default: the service of the token]
    #[arg(long, value_name = "SERVICE")]
    sender: Option<ServiceName>,
    /// Serve /metrics, /livez and /readyz at this address, such as 0.0.0.0:9464.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Only print the SQL that creates the table. Connects to nothing.
    #[arg(long)]
    print_schema: bool,
    #[command(flatten)]
    client: ClientArgs,
}

impl Args {
    fn database(&self) -> Result<Database, Failure> {
        let (option, url) =
            daemon_args::server_url("--database", self.database.as_ref(), self.database_file.as_deref())?;
        Database::parse(url).map_err(|detail| Failure::Usage(format!("{option}: {detail}")))
    }
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let database = args.database()?;
    if args.print_schema {
        return args.client.output().text("schema", database.schema().trim_end());
    }

    for name in database.ignored_parameters() {
        let is_schema = matches!(name.as_str(), "schema" | "search_path" | "currentSchema");
        let cure = if is_schema { ": write options=-csearch_path=NAME" } else { "" };
        output::note(&format!("warning: the parameter {name} is not supported, and has no effect{cure}"));
    }

    let options = daemon_args::options(&args.client, args.sender, args.listen)?;

    let mut signals = Signals::catch().map_err(Failure::failed)?;
    let stop = async {
        signals.next().await;
    };
    Ok(hub_relay::run(database, options, stop).await?)
}
