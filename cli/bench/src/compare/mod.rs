//! Compares programs: makes the same measurements with each in turn, for several rounds.

mod etcd;
mod metric;
mod table;
mod trial;

use std::path::{Path, PathBuf};
use std::time::Duration;

use hub_core::parse;
use hub_devtools::bench::{
    Error, Harness, HarnessOptions, TempDataDir, run, run_backlog, run_failover, run_isolation,
    run_transactions,
};
use hub_devtools::note;
use hub_storage::postgres::ScratchDatabase;
use message_hub_client::source;
use secrecy::SecretString;

use self::metric::{Measurement, Metric};
use self::table::CompareReport;
use self::trial::{Store, Trial, Workload};

/// How long a new node gets to finish its start before it counts as idle.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Keeps the queues of a measurement apart from those of a cluster on the same broker.
const QUEUE_PREFIX: &str = "message-hub-bench";

#[derive(Debug, clap::Args)]
pub(crate) struct CompareOptions {
    /// Another version of the program; may be given several times.
    #[arg(long, value_name = "PROGRAM")]
    against: Vec<PathBuf>,
    /// The program of etcd, as a peer: three members that store values of the same size.
    #[arg(long, value_name = "PROGRAM")]
    etcd: Option<PathBuf>,
    /// A PostgreSQL server, on which each measurement gets a database of its own. Paths in the URL must be
    /// absolute.
    #[arg(long = "database-url", value_name = "URL")]
    database: Option<SecretString>,
    /// A RabbitMQ server, for measurements with PostgreSQL.
    #[arg(long = "rabbitmq-url", requires = "database", value_name = "URL")]
    rabbitmq: Option<SecretString>,
    /// Makes only the measurements with this text in their name; may be given several times.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// How often each is measured; the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..), value_name = "N")]
    rounds: u8,
    /// How long each measurement takes.
    #[arg(long, default_value = "5s", value_parser = parse::duration)]
    duration: Duration,
    /// Waiting messages in the measurement of a backlog.
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000), value_name = "N")]
    backlog: u64,
}

/// After [`run`](Self::run) has ended or was dropped, call [`clear`](Self::clear).
pub(crate) struct Comparison {
    /// What the clusters of all trials have in common.
    hub: HarnessOptions,
    programs: Vec<PathBuf>,
    options: CompareOptions,
    trials: Vec<Trial>,
    /// New for each measurement, so that no program finds the tables or the rows of another.
    database: Option<ScratchDatabase>,
}

/// The results of one trial, with one entry for each round.
struct Rounds {
    programs: Vec<Vec<Measurement>>,
    puts: Vec<f64>,
}

impl Comparison {
    /// Chooses the measurements. Nothing is created yet.
    pub(crate) fn new(hub: HarnessOptions, options: CompareOptions) -> anyhow::Result<Self> {
        let id = source::request_key()?;
        let database =
            options.database.as_ref().map(|server| ScratchDatabase::new(server, &id)).transpose()?;
        let trials = trial::select(&options, database.is_some())?;
        let programs = std::iter::once(&hub.program).chain(&options.against).cloned().collect();
        Ok(Self { hub, programs, options, trials, database })
    }

    pub(crate) async fn run(&self) -> anyhow::Result<CompareReport> {
        let programs = &self.programs;
        let rounds = usize::from(self.options.rounds);
        // A server that cannot be used should not end the comparison after minutes.
        if let Some(database) = &self.database {
            database.recreate().await?;
        }
        let empty = || Rounds { programs: programs.iter().map(|_| Vec::new()).collect(), puts: Vec::new() };
        let mut found: Vec<Rounds> = self.trials.iter().map(|_| empty()).collect();
        for round in 1..=rounds {
            for (trial, found) in self.trials.iter().zip(&mut found) {
                let report_progress = |program: &Path| {
                    note(&format!("round {round} of {rounds}: {}, {}", trial.name, program.display()));
                };
                // Whoever goes first follows another kind of load, so the programs take turns.
                let mut turns: Vec<_> = programs.iter().zip(&mut found.programs).collect();
                turns.rotate_left((round - 1).checked_rem(programs.len()).unwrap_or(0));
                for (program, results) in turns {
                    report_progress(program);
                    results.push(self.measure(program, trial).await?);
                }
                if let (Some(program), Some(clients)) = (&self.options.etcd, trial.etcd_clients) {
                    report_progress(program);
                    self.sync_disk()?;
                    let data = self.hub.data.as_deref();
                    found.puts.push(etcd::put_rate(program, data, clients, self.options.duration).await?);
                }
            }
        }
        Ok(self.report(&found))
    }

    /// Removes the database of the last measurement.
    pub(crate) async fn clear(&self) -> anyhow::Result<()> {
        if let Some(database) = &self.database {
            database.remove().await?;
        }
        Ok(())
    }

    /// Writes what earlier measurements left in memory. Otherwise, the kernel would do so during a later one.
    fn sync_disk(&self) -> Result<(), Error> {
        TempDataDir::new(self.hub.data.as_deref())?.sync_file_system()
    }

    async fn measure(&self, program: &Path, trial: &Trial) -> anyhow::Result<Measurement> {
        let database = self.database.as_ref().filter(|_| trial.store != Store::BuiltIn);
        let mut servers = Vec::new();
        if let Some(database) = database {
            database.recreate().await?;
            servers.push(("DATABASE_URL", database.url()));
        }
        if let Some(url) = self.options.rabbitmq.as_ref().filter(|_| trial.store == Store::RabbitMq) {
            servers.extend([("RABBITMQ_URL", url.clone()), ("QUEUE_PREFIX", QUEUE_PREFIX.into())]);
        }
        let (targets, deliver) = trial.workload.targets();
        let harness = HarnessOptions {
            program: program.to_owned(),
            nodes: trial.nodes,
            servers,
            targets,
            deliver,
            ..self.hub.clone()
        };
        self.sync_disk()?;
        let mut harness = Harness::build(&harness).await?;
        harness.open().await?;
        let _snapshot = match database.filter(|_| trial.store == Store::OldSnapshot) {
            Some(database) => Some(database.hold_snapshot().await?),
            None => None,
        };
        let measured = run_workload(&mut harness, &trial.workload).await?;
        harness.close().await?;
        Ok(measured)
    }

    fn report(&self, found: &[Rounds]) -> CompareReport {
        let CompareOptions { etcd, rounds, .. } = &self.options;
        let mut lines = Vec::new();
        for (trial, found) in self.trials.iter().zip(found) {
            for figure in trial.metrics {
                let values =
                    |rounds: &Vec<Measurement>| rounds.iter().filter_map(|one| figure.value(one)).collect();
                let mut columns: Vec<Vec<f64>> = found.programs.iter().map(values).collect();
                if etcd.is_some() {
                    columns.push(if *figure == Metric::Rate { found.puts.clone() } else { Vec::new() });
                }
                let (words, unit) = figure.label();
                lines.push(table::Row::new(format!("{}{words}", trial.name), unit, columns));
            }
        }
        CompareReport {
            subject: "compare",
            programs: self.programs.iter().chain(etcd).map(|program| program.display().to_string()).collect(),
            rounds: usize::from(*rounds),
            lines,
            lost: found.iter().flat_map(|found| &found.programs).flatten().map(Measurement::lost).sum(),
            processors: std::thread::available_parallelism().map_or(1, usize::from),
        }
    }
}

async fn run_workload(harness: &mut Harness, work: &Workload) -> Result<Measurement, Error> {
    let silent = |_: &str| ();
    Ok(match work {
        Workload::Steady(work) => Measurement::Steady(run(harness, work, &silent).await?),
        Workload::Transactions(work) => {
            Measurement::Transactions(run_transactions(harness, work, &silent).await?)
        }
        Workload::Failover(work) => Measurement::Failover(run_failover(harness, work, &silent).await?),
        Workload::Backlog(work) => Measurement::Backlog(run_backlog(harness, work, &silent).await?),
        Workload::Isolation(work) => Measurement::Isolation(run_isolation(harness, work, &silent).await?),
        Workload::Idle(duration) => {
            tokio::time::sleep(SETTLE_TIME).await;
            let before = harness.usage();
            tokio::time::sleep(*duration).await;
            Measurement::Idle(harness.used_since(&before).await, *duration)
        }
    })
}
