//! Compares programs: makes the same measurements with each in turn, for several rounds.

mod metric;
mod table;
mod trial;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use secrecy::SecretString;
pub use table::CompareReport;

use self::metric::{Measurement, Metric};
use self::trial::{Store, Trial, Workload};
use super::data_dir::TempDataDir;
use super::{
    Error, Handler, Harness, HarnessOptions, etcd, run, run_backlog, run_failover, run_isolation,
    run_transactions,
};

/// How long a new node gets to finish its start before it counts as idle.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Keeps the queues of a measurement apart from those of a cluster on the same broker.
const QUEUE_PREFIX: &str = "message-hub-bench";

/// What is compared.
#[derive(Clone, Debug)]
pub struct CompareOptions {
    /// The programs, each a version of the hub.
    pub programs: Vec<PathBuf>,
    /// The program of etcd, as a peer for writes that a majority stores.
    pub etcd: Option<PathBuf>,
    /// A RabbitMQ server, for measurements with PostgreSQL.
    pub rabbitmq: Option<SecretString>,
    /// Makes only the measurements whose names contain one of these texts; all if there are none.
    pub only: Vec<String>,
    /// How often each program is measured.
    pub rounds: usize,
    /// Duration of each measurement.
    pub duration: Duration,
    /// Number of waiting messages in the measurement of a backlog.
    pub backlog: u64,
    /// Folder for the data; the system's temporary folder if `None`.
    pub data: Option<PathBuf>,
    /// Address of this machine under which the nodes reach the receiver.
    pub receiver: IpAddr,
}

/// A PostgreSQL database that a comparison may destroy.
pub trait BenchDatabase {
    /// Keeps PostgreSQL from vacuuming deleted rows, until it is dropped.
    type Snapshot;
    /// Why the server cannot be used.
    type Error: std::error::Error + Send + Sync + 'static;

    /// The URL that the nodes connect to.
    fn url(&self) -> SecretString;
    /// Creates the database empty, in place of the one before.
    fn recreate(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// Removes the database, if it was created.
    fn remove(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// Takes a snapshot of the database.
    fn hold_snapshot(&self) -> impl Future<Output = Result<Self::Snapshot, Self::Error>>;
}

/// A comparison. After [`run`](Self::run) has ended or was dropped, call [`clear`](Self::clear).
pub struct Comparison<D> {
    options: CompareOptions,
    trials: Vec<Trial>,
    /// New for each measurement, so that no program finds the tables or the rows of another.
    database: Option<D>,
}

/// The results of one trial, with one entry for each round.
struct Rounds {
    programs: Vec<Vec<Measurement>>,
    puts: Vec<f64>,
}

impl<D: BenchDatabase> Comparison<D> {
    /// Chooses the measurements. Those on PostgreSQL need a `database`.
    ///
    /// # Errors
    /// When the options choose none.
    pub fn new(options: CompareOptions, database: Option<D>) -> Result<Self, Error> {
        let trials = trial::select(&options, database.is_some())?;
        Ok(Self { options, trials, database })
    }

    /// Makes the measurements; `say` gets progress messages.
    ///
    /// # Errors
    /// When one of them cannot be made.
    pub async fn run(&self, progress: &dyn Fn(&str)) -> Result<CompareReport, Error> {
        let CompareOptions { programs, rounds, duration, data, .. } = &self.options;
        // A server that cannot be used should not end the comparison after minutes.
        if let Some(database) = &self.database {
            database.recreate().await.map_err(Error::database)?;
        }
        let empty = || Rounds { programs: programs.iter().map(|_| Vec::new()).collect(), puts: Vec::new() };
        let mut found: Vec<Rounds> = self.trials.iter().map(|_| empty()).collect();
        for round in 1..=*rounds {
            for (trial, found) in self.trials.iter().zip(&mut found) {
                let report_progress = |program: &Path| {
                    progress(&format!("round {round} of {rounds}: {}, {}", trial.name, program.display()));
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
                    found.puts.push(etcd::put_rate(program, data.as_deref(), clients, *duration).await?);
                }
            }
        }
        Ok(self.report(&found))
    }

    /// Removes the database of the last measurement.
    ///
    /// # Errors
    /// When the server refuses or does not answer.
    pub async fn clear(&self) -> Result<(), Error> {
        match &self.database {
            Some(database) => database.remove().await.map_err(Error::database),
            None => Ok(()),
        }
    }

    /// Writes what earlier measurements left in memory. Otherwise, the kernel would do so during a later one.
    fn sync_disk(&self) -> Result<(), Error> {
        TempDataDir::new(self.options.data.as_deref())?.sync_file_system()
    }

    async fn measure(&self, program: &Path, trial: &Trial) -> Result<Measurement, Error> {
        let database = self.database.as_ref().filter(|_| trial.store != Store::BuiltIn);
        let mut servers = Vec::new();
        if let Some(database) = database {
            database.recreate().await.map_err(Error::database)?;
            servers.push(("DATABASE_URL", database.url()));
        }
        if let Some(url) = self.options.rabbitmq.as_ref().filter(|_| trial.store == Store::RabbitMq) {
            servers.extend([("RABBITMQ_URL", url.clone()), ("QUEUE_PREFIX", QUEUE_PREFIX.into())]);
        }
        let (targets, deliver) = trial.workload.targets();
        let harness = HarnessOptions {
            handler: Handler::default(),
            urls: Vec::new(),
            token: None,
            program: program.to_owned(),
            nodes: trial.nodes,
            data: self.options.data.clone(),
            profile: None,
            settings: Vec::new(),
            servers,
            receiver: self.options.receiver,
            targets,
            deliver,
        };
        self.sync_disk()?;
        let mut harness = Harness::build(&harness).await?;
        harness.open().await?;
        let _snapshot = match database.filter(|_| trial.store == Store::OldSnapshot) {
            Some(database) => Some(database.hold_snapshot().await.map_err(Error::database)?),
            None => None,
        };
        let measured = run_workload(&mut harness, &trial.workload).await?;
        harness.close().await?;
        Ok(measured)
    }

    fn report(&self, found: &[Rounds]) -> CompareReport {
        let CompareOptions { programs, etcd, rounds, .. } = &self.options;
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
            programs: programs.iter().chain(etcd).map(|program| program.display().to_string()).collect(),
            rounds: *rounds,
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
