//! `bench compare`: measures several programs, and shows the results side by side.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use hub_devtools::bench::{CompareOptions, Comparison};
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
    ) -> Result<Comparison, Failure> {
        let own = std::env::current_exe().map_err(Failure::failed)?;
        let others = self
            .against
            .iter()
            .map(|program| arg_parsers::expand_path(program))
            .collect::<Result<Vec<_>, _>>()?;
        let options = CompareOptions {
            programs: std::iter::once(own).chain(others).collect(),
            etcd: arg_parsers::optional_path(self.etcd.as_deref())?,
            database,
            rabbitmq,
            only: self.only.clone(),
            rounds: self.rounds.into(),
            duration: self.duration,
            backlog: self.backlog,
            data,
            receiver,
        };
        Comparison::new(options).map_err(to_failure)
    }
}

pub(super) async fn run(comparison: &Comparison, output: Output) -> Result<(), Failure> {
    let voice = Progress::new();
    let report = comparison.run(&|text| voice.report(text)).await.map_err(to_failure)?;
    voice.finish();
    let heads = report.headers();
    let heads: Vec<&str> = heads.iter().map(String::as_str).collect();
    output.rows(&heads, &report.rows(), &serde_json::to_value(&report).map_err(Failure::failed)?)?;
    if report.lost > 0 {
        output::note(&format!("{} accepted messages or transactions were lost", report.lost));
        return Err(Failure::Reported(Exit::Failed));
    }
    Ok(())
}
