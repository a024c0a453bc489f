//! `bench compare`: measures several programs, and shows the results side by side.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use hub_devtools::bench::{self, BenchDatabase, CompareOptions, Comparison};
use hub_storage::postgres::{ScratchDatabase, SetupError, SnapshotGuard};
use message_hub_client::source;
use secrecy::SecretString;

use super::bench::{Progress, to_failure};
use super::{Exit, Failure, Output, arg_parsers, output, time_args};

/// What is compared.
#[derive(Debug, clap::Args)]
pub(super) struct CompareArgs {
    /// Another version of this program; may be given several times.
    #[arg(long, value_name = "PROGRAM")]
    against: Vec<PathBuf>,
    /// The program of etcd, as a peer: three members that store values of the same size.
    #[arg(long, value_name = "PROGRAM")]
    etcd: Option<PathBuf>,
    /// How often each is measured; the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..), value_name = "N")]
    rounds: u8,
    /// How long each measurement takes.
    #[arg(long, default_value = "5s", value_parser = time_args::parse_duration, value_name = "DURATION")]
    duration: Duration,
    /// Waiting messages in the measurement of a backlog.
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000), value_name = "N")]
    backlog: u64,
    /// Makes only the measurements with this text in their name; may be given several times.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
}

impl CompareArgs {
    /// The comparison of this program with the others.
    pub(super) fn comparison(
        &self,
        data: Option<PathBuf>,
        receiver: IpAddr,
        (database, rabbitmq): (Option<SecretString>, Option<SecretString>),
    ) -> Result<Comparison<Postgres>, Failure> {
        let own = std::env::current_exe().map_err(Failure::failed)?;
        let others = self
            .against
            .iter()
            .map(|program| arg_parsers::expand_path(program))
            .collect::<Result<Vec<_>, _>>()?;
        let options = CompareOptions {
            programs: std::iter::once(own).chain(others).collect(),
            etcd: arg_parsers::optional_path(self.etcd.as_deref())?,
            rabbitmq,
            only: self.only.clone(),
            rounds: self.rounds.into(),
            duration: self.duration,
            backlog: self.backlog,
            data,
            receiver,
        };
        let database = database.as_ref().map(Postgres::new).transpose().map_err(to_failure)?;
        Comparison::new(options, database).map_err(to_failure)
    }
}

/// The scratch database of a comparison, on the user's server.
pub(super) struct Postgres(ScratchDatabase);

impl Postgres {
    /// Chooses a random name for it. Nothing is created yet.
    fn new(server: &SecretString) -> Result<Self, bench::Error> {
        let id = source::request_key().map_err(message_hub_client::Error::from)?;
        ScratchDatabase::new(server, &id).map(Self).map_err(bench::Error::database)
    }
}

impl BenchDatabase for Postgres {
    type Snapshot = SnapshotGuard;
    type Error = SetupError;

    fn url(&self) -> SecretString {
        self.0.url()
    }

    async fn recreate(&self) -> Result<(), SetupError> {
        self.0.recreate().await
    }

    async fn remove(&self) -> Result<(), SetupError> {
        self.0.remove().await
    }

    async fn hold_snapshot(&self) -> Result<SnapshotGuard, SetupError> {
        self.0.hold_snapshot().await
    }
}

pub(super) async fn run(comparison: &Comparison<Postgres>, output: Output) -> Result<(), Failure> {
    let progress = Progress::new();
    let report = comparison.run(&|text| progress.report(text)).await.map_err(to_failure)?;
    progress.finish();
    let headers = report.headers();
    let headers: Vec<&str> = headers.iter().map(String::as_str).collect();
    output.rows(&headers, &report.rows(), &serde_json::to_value(&report).map_err(Failure::failed)?)?;
    if report.lost > 0 {
        output::note(&format!("{} accepted messages or transactions were lost", report.lost));
        return Err(Failure::Reported(Exit::Failed));
    }
    Ok(())
}
