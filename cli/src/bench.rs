//! `bench`: measures speed and safety with real processes.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use hub_devtools::bench::{self, Stage, StageOptions};
use hub_devtools::counted;
use hub_storage::postgres::SetupError;
use indicatif::ProgressBar;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;

use super::args::OutputArgs;
use super::bench_compare::{self, CompareArgs};
use super::bench_job::{Command, Job, job};
use super::dev_settings::{database_url, for_nodes, ignored, tell_ignored};
use super::given::{self, Addresses};
use super::{Exit, Failure, Output, dev, output};

/// Measure speed and safety with real processes.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Nodes, load generator and receiver share this machine. Data lies on a real disk: a file system in \
memory is refused. Exit code 1 if anything accepted was lost."
)]
pub(super) struct Args {
    #[command(subcommand)]
    task: Task,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    output: OutputArgs,
}

/// What is measured.
#[derive(Debug, clap::Subcommand)]
enum Task {
    #[command(flatten)]
    One(Command),
    /// Measures this program and others in turn, and sets their figures side by side.
    Compare(CompareArgs),
}

/// Where it is measured.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Nodes")]
struct Place {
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
    /// PostgreSQL as the message store of the nodes. The measured messages stay in it, except with `compare`, which
    /// creates and removes a database of its own on that server.
    #[arg(long, global = true, value_name = "URL")]
    database_url: Option<SecretString>,
    /// RabbitMQ as the delivery queue of the nodes, beside --database-url.
    #[arg(long, global = true, value_name = "URL")]
    rabbitmq_url: Option<SecretString>,
    /// Redis as the shared cache of the nodes.
    #[arg(long, global = true, value_name = "URL")]
    redis_url: Option<SecretString>,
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

impl Place {
    /// `compare` starts clusters of its own, some of one node and some of three, all with the default settings.
    fn fits_compare(&self) -> Result<(), Failure> {
        let given = [
            ("--nodes", self.nodes.is_some()),
            ("--url", !self.urls.is_empty()),
            ("--raft-profile", self.raft_profile.is_some()),
            ("--set", !self.set.is_empty()),
            (
                "--rabbitmq-url without --database-url",
                self.rabbitmq_url.is_some() && self.database_url.is_none(),
            ),
            ("--redis-url", self.redis_url.is_some()),
        ];
        match given.into_iter().find(|(_, is_given)| *is_given) {
            Some((name, _)) => Err(Failure::Usage(format!("bench compare does not support {name}"))),
            None => Ok(()),
        }
    }
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let output = Output::new(args.output.output);
    let mut place = args.place;
    let mut stop = dev::Stop::new()?;
    place.data = given::file(place.data.as_deref())?;
    let database = place.database_url.map(|url| database_url(url.expose_secret())).transpose()?;
    place.database_url = database.map(SecretString::from);
    match &args.task {
        Task::One(command) => one(command, place, output, &mut stop).await,
        Task::Compare(compare) => {
            place.fits_compare()?;
            let servers = (place.database_url, place.rabbitmq_url);
            let comparison = compare.comparison(place.data, place.receiver, servers)?;
            let shown = unless_stopped(&mut stop, bench_compare::run(&comparison, output)).await;
            let cleared = unless_stopped(&mut stop, comparison.clear()).await;
            if let (Some(Err(error)), None | Some(Err(_))) = (&cleared, &shown) {
                output::note(&format!("warning: the database of the comparison may be left: {error}"));
            }
            shown.ok_or_else(stopped)??;
            cleared.ok_or_else(stopped)?.map_err(failed)
        }
    }
}

/// The result of `work`; `None` if it is stopped before it ends. Nodes that it has started then end, and their data goes.
async fn unless_stopped<T>(stop: &mut dev::Stop, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        done = work => Some(done),
        () = stop.asked() => None,
    }
}

fn stopped() -> Failure {
    Failure::failed(anyhow::anyhow!("stopped"))
}

/// Makes one measurement.
async fn one(command: &Command, place: Place, output: Output, stop: &mut dev::Stop) -> Result<(), Failure> {
    let (job, targets, deliver) = job(command, place.receiver)?;
    let program = std::env::current_exe().map_err(Failure::failed)?;
    tell_ignored("bench", &ignored(&place.set));
    let servers = [
        ("DATABASE_URL", place.database_url),
        ("RABBITMQ_URL", place.rabbitmq_url),
        ("REDIS_URL", place.redis_url),
    ];
    let servers = servers.into_iter().filter_map(|(name, url)| Some((name, url?))).collect();
    let options = StageOptions {
        urls: Addresses::all(&place.urls),
        token: place.token,
        program,
        nodes: place.nodes.unwrap_or(3).into(),
        data: place.data,
        profile: place.raft_profile,
        settings: for_nodes(&place.set)?,
        servers,
        receiver: place.receiver,
        targets,
        deliver,
    };
    measure(&options, &job, output, stop).await
}

async fn measure(
    options: &StageOptions,
    job: &Job,
    output: Output,
    stop: &mut dev::Stop,
) -> Result<(), Failure> {
    let voice = Voice::new();
    if options.urls.is_empty() {
        voice.say(&format!("starting {}", counted(options.nodes, "node")));
    }
    let built = unless_stopped(stop, Stage::build(options)).await.ok_or_else(stopped)?;
    let mut stage = built.map_err(failed)?;
    let found = unless_stopped(stop, find(&mut stage, job, &voice)).await;
    clear(&stage, options, &voice, found.is_none(), stop).await;
    let Found { lines, document, lost } = found.unwrap_or_else(|| Err(stopped()))?;
    unless_stopped(stop, stage.close()).await.ok_or_else(stopped)?.map_err(failed)?;
    let rows: Vec<Vec<String>> = lines.into_iter().map(|(name, value)| vec![name, value]).collect();
    output.rows(&[], &rows, &document)?;
    if lost > 0 {
        let what = match job {
            Job::Transactions(_) => "committed transactions were lost or half done",
            _ => "accepted messages were lost",
        };
        output::note(&format!("{lost} {what}"));
        return Err(Failure::Told(Exit::Failed));
    }
    Ok(())
}

/// Removes the services of the measurement from a cluster that is not our own, and names those that stay. Another stop ends
/// this at once.
async fn clear(
    stage: &Stage,
    options: &StageOptions,
    voice: &Voice,
    was_stopped: bool,
    stop: &mut dev::Stop,
) {
    let clearing = async { if was_stopped { stage.clear_soon().await } else { stage.clear().await } };
    if was_stopped && !stage.left().is_empty() {
        voice.say("stopping, and removing the measurement's services; press Ctrl+C again to end at once");
    }
    unless_stopped(stop, clearing).await;
    voice.end();
    let left = stage.left();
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
struct Found {
    /// A name and a value each.
    lines: Vec<(String, String)>,
    /// The same for programs.
    document: Value,
    /// How many messages or transactions were lost.
    lost: u64,
}

/// Registers the targets, and does the job.
async fn find(stage: &mut Stage, job: &Job, voice: &Voice) -> Result<Found, Failure> {
    stage.open().await.map_err(failed)?;
    let (lines, document, lost) = match job {
        Job::Steady(job) => {
            let report = bench::run(stage, job, &|text| voice.say(text)).await.map_err(failed)?;
            (report.lines(), serde_json::to_value(&report), report.lost)
        }
        Job::Backlog(job) => {
            let report = bench::run_backlog(stage, job, &|text| voice.say(text)).await.map_err(failed)?;
            (report.lines(), serde_json::to_value(&report), report.lost)
        }
        Job::Isolation(job) => {
            let report = bench::run_isolation(stage, job, &|text| voice.say(text)).await.map_err(failed)?;
            (report.lines(), serde_json::to_value(&report), report.lost)
        }
        Job::Transactions(job) => {
            let report =
                bench::run_transactions(stage, job, &|text| voice.say(text)).await.map_err(failed)?;
            (report.lines(), serde_json::to_value(&report), report.lost + report.half_done)
        }
        Job::Failover(job) => {
            let report = bench::run_failover(stage, job, &|text| voice.say(text)).await.map_err(failed)?;
            (report.lines(), serde_json::to_value(&report), report.lost)
        }
    };
    Ok(Found { lines, document: document.map_err(Failure::failed)?, lost })
}

pub(super) fn failed(error: bench::Error) -> Failure {
    match error {
        bench::Error::Usage(_)
        | bench::Error::InMemory { .. }
        | bench::Error::Database(SetupError::Url(_)) => Failure::Usage(error.to_string()),
        bench::Error::Call(error) => Failure::Client(error),
        error => Failure::failed(error),
    }
}

/// Reports progress: a spinner for people, lines for a log.
pub(super) struct Voice {
    bar: ProgressBar,
}

impl Voice {
    pub(super) fn new() -> Self {
        if !output::is_watched() {
            return Self { bar: ProgressBar::hidden() };
        }
        let bar = ProgressBar::new_spinner();
        bar.enable_steady_tick(Duration::from_millis(150));
        Self { bar }
    }

    pub(super) fn say(&self, text: &str) {
        if self.bar.is_hidden() {
            output::note(text);
        } else {
            self.bar.set_message(text.to_owned());
        }
    }

    pub(super) fn end(&self) {
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::arguments;

    #[test]
    fn compare_ignores_no_option_in_silence() {
        let place = |more: &[&str]| {
            let line = [&["compare", "--data", "/data"][..], more].concat();
            arguments::<Args>(&line).unwrap().place
        };
        assert!(place(&[]).fits_compare().is_ok());
        for (name, value) in
            [("--set", "raft.profile=fast"), ("--nodes", "3"), ("--rabbitmq-url", "amqp://broker")]
        {
            let error = place(&[name, value]).fits_compare().unwrap_err();
            assert!(error.to_string().contains(name) && error.exit() == Exit::Usage, "{error}");
        }
    }
}
