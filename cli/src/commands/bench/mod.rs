//! `bench`: measures speed and safety with real processes.

mod job;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::OptionFuture;
use hub_devtools::bench::{self, Harness, HarnessOptions};
use hub_devtools::pluralize;
use indicatif::ProgressBar;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;

use self::job::{Command, Job, job};
use super::dev;
use crate::arg_parsers::{self, Addresses};
use crate::args::OutputArgs;
use crate::commands::dev::database::TemporaryCopy;
use crate::commands::dev::settings::{database_url, for_nodes, ignored, warn_ignored};
use crate::{Exit, Failure, Output, output};

/// Measure speed and safety with real processes.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Nodes, load generator and receiver share this machine. Data lies on a real disk: a file system in \
memory is refused. Exit code 1 if anything accepted was lost."
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    place: ClusterArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Where it is measured.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Nodes")]
struct ClusterArgs {
    /// Nodes to start [default: 3].
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9), global = true, value_name = "N")]
    nodes: Option<u8>,
    /// Folder for their data, on a disk [default: the system's temporary folder].
    #[arg(long, global = true, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Heartbeat and election times: default, fast or wan.
    #[arg(long, global = true, value_name = "PROFILE")]
    raft_profile: Option<String>,
    /// Any setting, for every node; may be given several times.
    #[arg(long, global = true, value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// PostgreSQL as the message store of the nodes. The measured messages stay in it.
    #[arg(long, global = true, value_name = "URL")]
    database_url: Option<SecretString>,
    /// RabbitMQ as the delivery queue of the nodes, beside --database-url.
    #[arg(long, global = true, value_name = "URL")]
    rabbitmq_url: Option<SecretString>,
    /// Redis as the shared cache of the nodes.
    #[arg(long, global = true, value_name = "URL")]
    redis_url: Option<SecretString>,
    /// First start this many sagas of 1 KB that wait for a signal, and measure the idle nodes with them.
    #[arg(long, global = true, conflicts_with = "urls", value_name = "N")]
    waiting_sagas: Option<u32>,
    /// Measure a cluster that runs already; repeat it for each node.
    #[arg(long = "url", global = true, value_parser = Addresses::parse, value_name = "URL")]
    urls: Vec<Addresses>,
    /// Token with all scopes for that cluster.
    #[arg(long, env = "MESSAGE_HUB_TOKEN", hide_env_values = true, global = true)]
    token: Option<SecretString>,
    /// Address of this machine under which the nodes reach the receiver.
    #[arg(long, default_value = "127.0.0.1", global = true, value_name = "IP")]
    receiver: IpAddr,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let output = Output::new(args.output.output);
    let mut cluster = args.place;
    let mut stop = dev::ShutdownSignal::new()?;
    cluster.data = arg_parsers::optional_path(cluster.data.as_deref())?;
    let database = cluster.database_url.map(|url| database_url(url.expose_secret())).transpose()?;
    cluster.database_url = database.map(SecretString::from);

    // The receiver needs a connection for each delivery in flight.
    hub_node::open_files::raise_limit();

    if cfg!(debug_assertions) {
        output::note(
            "warning: this is a debug build, which is much slower than an optimised one: \
             build with `--release` to measure",
        );
    }

    run_one(&args.command, cluster, output, &mut stop).await
}

/// The result of `work`; `None` if it is stopped before it ends. Nodes that it has started then end, and
/// their data goes.
async fn unless_stopped<T>(stop: &mut dev::ShutdownSignal, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        done = work => Some(done),
        () = stop.recv() => None,
    }
}

fn stopped() -> Failure {
    Failure::failed(anyhow::anyhow!("stopped"))
}

/// Makes one measurement.
async fn run_one(
    command: &Command,
    cluster: ClusterArgs,
    output: Output,
    stop: &mut dev::ShutdownSignal,
) -> Result<(), Failure> {
    let (job, targets, deliver) = job(command, cluster.receiver)?;
    let program = std::env::current_exe().map_err(Failure::failed)?;
    warn_ignored("bench", &ignored(&cluster.set));
    let servers = [
        ("DATABASE_URL", cluster.database_url),
        ("RABBITMQ_URL", cluster.rabbitmq_url),
        ("REDIS_URL", cluster.redis_url),
    ];
    let servers = servers.into_iter().filter_map(|(name, url)| Some((name, url?))).collect();
    let options = HarnessOptions {
        urls: Addresses::all(&cluster.urls),
        token: cluster.token,
        program,
        nodes: cluster.nodes.unwrap_or(3).into(),
        data: cluster.data,
        profile: cluster.raft_profile,
        settings: for_nodes(&cluster.set)?,
        servers,
        receiver: cluster.receiver,
        handler: command.handler(),
        targets,
        deliver,
    };
    measure(&options, &job, cluster.waiting_sagas, output, stop).await
}

async fn measure(
    options: &HarnessOptions,
    job: &Job,
    waiting_sagas: Option<u32>,
    output: Output,
    stop: &mut dev::ShutdownSignal,
) -> Result<(), Failure> {
    let progress = Progress::new();
    if options.urls.is_empty() {
        progress.report(&format!("starting {}", pluralize(options.nodes, "node")));
    }
    let built = unless_stopped(stop, Harness::build(options)).await.ok_or_else(stopped)?;
    let mut harness = built.map_err(to_failure)?;
    let copy = if options.urls.is_empty() {
        TemporaryCopy::of(harness.own_cluster().map_err(to_failure)?, &options.servers)?
    } else {
        None
    };
    let report = unless_stopped(stop, run_job(&mut harness, job, waiting_sagas, &progress)).await;
    clean_up(&harness, options, &progress, report.is_none(), stop).await;
    let report = report.unwrap_or_else(|| Err(stopped()));
    if report.is_ok() {
        unless_stopped(stop, harness.close()).await.ok_or_else(stopped)?.map_err(to_failure)?;
    } else {
        drop(harness);
    }
    let discarded = OptionFuture::from(copy.map(TemporaryCopy::discard)).await.transpose();
    let JobReport { lines, document, lost } = report?;
    discarded?;
    let rows: Vec<Vec<String>> = lines.into_iter().map(|(name, value)| vec![name, value]).collect();
    output.rows(&[], &rows, &document)?;
    if lost > 0 {
        let what = match job {
            Job::Transactions(_) => "committed transactions were lost or half done",
            _ => "accepted messages were lost",
        };
        output::note(&format!("{lost} {what}"));
        return Err(Failure::Reported(Exit::Failed));
    }
    Ok(())
}

/// Removes the services of the measurement from a cluster that is not our own, and names those that stay.
/// Another stop ends this at once.
async fn clean_up(
    harness: &Harness,
    options: &HarnessOptions,
    progress: &Progress,
    was_stopped: bool,
    stop: &mut dev::ShutdownSignal,
) {
    let clearing =
        async { if was_stopped { harness.clean_up_after_stop().await } else { harness.clean_up().await } };
    if was_stopped && !harness.leftover_services().is_empty() {
        progress
            .report("stopping, and removing the measurement's services; press Ctrl+C again to end at once");
    }
    unless_stopped(stop, clearing).await;
    progress.finish();
    let left = harness.leftover_services();
    if let (Some(url), Some(name)) = (options.urls.first(), left.first()) {
        output::note(&format!(
            "warning: these services stay registered, since their messages or transactions may not have ended: {}\n\
             to remove one: message-hub messages cancel --service {name} --url {url}\n\
             and then: message-hub services deregister {name} --drain --url {url}",
            left.join(", ")
        ));
    }
}

/// The result of a job.
struct JobReport {
    /// A name and a value each.
    lines: Vec<(String, String)>,
    /// The same for programs.
    document: Value,
    /// How many messages or transactions were lost.
    lost: u64,
}

/// Registers the targets, starts the sagas that are to wait, and does the job.
async fn run_job(
    harness: &mut Harness,
    job: &Job,
    waiting_sagas: Option<u32>,
    progress: &Progress,
) -> Result<JobReport, Failure> {
    harness.open().await.map_err(to_failure)?;
    let waiting = match waiting_sagas {
        Some(count) => Some(
            bench::start_waiting_sagas(harness, count, &|text| progress.report(text))
                .await
                .map_err(to_failure)?,
        ),
        None => None,
    };

    let (mut lines, document, lost) = match job {
        Job::Steady(job) => {
            let report = bench::run(harness, job, &|text| progress.report(text)).await.map_err(to_failure)?;
            (report.lines(), serde_json::to_value(&report), report.lost)
        }
        Job::Backlog(job) => {
            let report =
                bench::run_backlog(harness, job, &|text| progress.report(text)).await.map_err(to_failure)?;
            (report.lines(), serde_json::to_value(&report), report.lost)
        }
        Job::Isolation(job) => {
            let report = bench::run_isolation(harness, job, &|text| progress.report(text))
                .await
                .map_err(to_failure)?;
            (report.lines(), serde_json::to_value(&report), report.lost)
        }
        Job::Transactions(job) => {
            let report = bench::run_transactions(harness, job, &|text| progress.report(text))
                .await
                .map_err(to_failure)?;
            (report.lines(), serde_json::to_value(&report), report.lost + report.half_done)
        }
        Job::Failover(job) => {
            let report =
                bench::run_failover(harness, job, &|text| progress.report(text)).await.map_err(to_failure)?;
            (report.lines(), serde_json::to_value(&report), report.lost)
        }
    };

    let mut document = document.map_err(Failure::failed)?;
    if let Some(waiting) = waiting {
        lines.extend(waiting.lines());
        document["waiting_sagas"] = serde_json::to_value(waiting).map_err(Failure::failed)?;
    }
    Ok(JobReport { lines, document, lost })
}

fn to_failure(error: bench::Error) -> Failure {
    match error {
        bench::Error::Usage(_) | bench::Error::InMemoryFileSystem { .. } => Failure::Usage(error.to_string()),
        bench::Error::Call(error) => Failure::Client(error),
        error => Failure::failed(error),
    }
}

/// Reports progress: a spinner for people, lines for a log.
struct Progress {
    bar: ProgressBar,
}

impl Progress {
    fn new() -> Self {
        if !output::is_stderr_terminal() {
            return Self { bar: ProgressBar::hidden() };
        }
        let bar = ProgressBar::new_spinner();
        bar.enable_steady_tick(Duration::from_millis(150));
        Self { bar }
    }

    fn report(&self, text: &str) {
        if self.bar.is_hidden() {
            output::note(text);
        } else {
            self.bar.set_message(text.to_owned());
        }
    }

    fn finish(&self) {
        self.bar.finish_and_clear();
    }
}
