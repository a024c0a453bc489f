//! `dev`: runs a whole cluster on this machine with live traffic, and reports what happens to both.

pub(crate) mod database;
pub(crate) mod discovery;
mod screen;
pub(crate) mod settings;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::future::OptionFuture;
use hub_devtools::demo::Demo;
use hub_devtools::dev_cluster::{DevCluster, Options, load_or_create_key};
use hub_devtools::pluralize;
use hub_node::config::file_name;
use hub_types::cluster::ClusterView;
use indicatif::{ProgressBar, ProgressStyle};
use message_hub_client::{Client, source};
use secrecy::{ExposeSecret as _, SecretString};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::database::TemporaryCopy;
use self::discovery::{DevHub, DiscoveryFiles};
use self::screen::StartupSummary;
use self::settings::{Variables, for_nodes, ignored, warn_ignored};
use crate::args::read_ca_file;
use crate::commands::context::file::{Contexts, config_folder};
use crate::{Failure, arg_parsers, output};

/// A killed node comes back after this.
const RESTART_DELAY: Duration = Duration::from_secs(5);
/// How often the leaders are read.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between two lines of counters when the output is not a terminal.
const COUNTERS_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Run a whole cluster on this machine, with a demo service and live traffic.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// How many nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9), value_name = "N")]
    nodes: u8,
    /// First REST port. Each further node takes the next one, and the ports between nodes are 100 higher. 0
    /// takes free ports.
    #[arg(long, default_value_t = 8200, value_name = "BASE")]
    port: u16,
    /// Serve REST on this address, such as 0.0.0.0 for containers. Calls still need a token.
    #[arg(long, default_value = "127.0.0.1", value_name = "IP", conflicts_with = "no_auth")]
    listen: IpAddr,
    /// Keep the data here [default: a temporary folder, removed on exit].
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Start no demo service and no traffic.
    #[arg(long)]
    no_demo: bool,
    /// Messages that the demo sends each second.
    #[arg(long, default_value_t = 50.0, value_parser = parse_rate, value_name = "PER_SECOND", conflicts_with = "no_demo")]
    rate: f64,
    /// Do not restart a node that has ended.
    #[arg(long)]
    no_restart: bool,
    /// Accept calls without a token: everybody on this machine may do everything.
    #[arg(long)]
    no_auth: bool,
    /// Heartbeat and election times: default, fast or wan.
    #[arg(long, value_name = "PROFILE")]
    raft_profile: Option<String>,
    /// Any setting, for every node; may be given several times.
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// Authorities (PEM) that signed the nodes' certificates, if you set rest.tls.
    #[arg(long, env = "MESSAGE_HUB_CA_FILE", hide_env_values = true, value_name = "FILE", value_parser = file_name())]
    ca_file: Option<PathBuf>,
}

/// Reads a rate, and refuses one that cannot be kept.
pub(crate) fn parse_rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "is not a number".to_owned())?;
    if (0.01..=1_000_000.0).contains(&rate) {
        Ok(rate)
    } else {
        Err("must be between 0.01 and 1000000".to_owned())
    }
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let began = source::instant();
    let mut stop = ShutdownSignal::new()?;
    let variables = Variables::read(std::env::vars_os())?;
    for name in variables.servers() {
        output::note(&format!(
            "the nodes store data on the server in {name}. If that is not meant for them, unset it"
        ));
    }
    warn_ignored("dev", &[ignored(&args.set), variables.ignored].concat());
    let data = arg_parsers::optional_path(args.data.as_deref())?;
    let options = Options {
        program: std::env::current_exe().map_err(Failure::failed)?,
        nodes: args.nodes.into(),
        base_port: args.port,
        listen: args.listen,
        key: if data.is_none() { user_key() } else { None },
        data,
        auth: !args.no_auth,
        profile: args.raft_profile.clone(),
        settings: for_nodes(&args.set)?,
        environment: variables.passed,
        ready_timeout: Duration::from_secs(60),
        authorities: read_ca_file(args.ca_file.as_deref())?,
    };

    // The SDKs' test servers run `dev` without HOME, so that no other client finds them.
    let discovery =
        config_folder().and_then(|folder| warn_if_not_discoverable(DiscoveryFiles::begin(folder)));

    output::note(&format!("starting {}…", pluralize(options.nodes, "node")));
    // When this is dropped, the nodes end and the folder is removed.
    let cluster = tokio::select! {
        started = DevCluster::start(&options) => started.map_err(Failure::failed)?,
        () = stop.recv() => return Ok(()),
    };
    let copy = if cluster.is_temporary() { TemporaryCopy::of(&cluster, &options.environment)? } else { None };
    let client = cluster.client().map_err(Failure::failed)?;
    let view = crate::commands::cluster::read(&client).await?;

    let hub = connection_details(&cluster)?;
    let discovery = discovery.filter(|one| warn_if_not_discoverable(one.publish(&hub)).is_some());
    let is_discoverable = discovery.is_some() && !warn_if_context_is_current();
    let summary =
        StartupSummary { hub: &hub, has_demo: !args.no_demo, is_discoverable, took: began.elapsed() };
    screen::print_welcome(&cluster, &view, &summary)?;

    let demo = if args.no_demo {
        Demo::park(&cluster).await.map_err(Failure::failed)?;
        None
    } else {
        Some(Demo::start(&cluster, args.rate).await.map_err(Failure::failed)?)
    };
    let mut session = Session::new(cluster, demo, !args.no_restart, &client, view)?;
    session.watch(&mut stop).await?;
    session.shutdown(&mut stop).await?;
    match copy {
        Some(copy) => copy.discard().await,
        None => Ok(()),
    }
}

/// The URLs of the nodes, and a token with all scopes.
fn connection_details(cluster: &DevCluster) -> Result<DevHub, Failure> {
    let sender = screen::SENDER.parse().map_err(Failure::failed)?;
    let token = cluster.token(&sender).map_err(Failure::failed)?;
    Ok(DevHub {
        urls: cluster.urls().iter().map(|url| url.as_str().trim_end_matches('/').to_owned()).collect(),
        token: token.unwrap_or_default().expose_secret().to_owned(),
    })
}

/// `dev` also runs where clients cannot find it. They then need the variables that it prints.
fn warn_if_not_discoverable<T>(result: std::io::Result<T>) -> Option<T> {
    result
        .inspect_err(|error| {
            output::note(&format!("warning: clients will not find this cluster by themselves: {error}"));
        })
        .ok()
}

/// A current context keeps the command line at another cluster, which may be in production.
fn warn_if_context_is_current() -> bool {
    // A command that reads a damaged file of contexts reports that itself.
    let Ok(Contexts { current: Some(name), .. }) = Contexts::load() else { return false };
    output::note(&format!("warning: commands use the context {name}, unless you set the variables below"));
    true
}

/// The key for clusters in temporary folders. `dev` also runs where it cannot be kept, such as in a read-only
/// container.
fn user_key() -> Option<SecretString> {
    let load = || anyhow::Ok(load_or_create_key(&config_folder().context("HOME is not set")?, "dev.key")?);

    load()
        .inspect_err(|error| {
            output::note(&format!("warning: tokens will not be valid after a restart: {error:#}"))
        })
        .ok()
}

/// Ctrl-C, SIGTERM, or the end of the terminal.
pub(crate) struct ShutdownSignal {
    signals: [Signal; 2],
    /// Absent after `nohup`: the command is meant to outlive its terminal.
    hangup: Option<Signal>,
}

impl ShutdownSignal {
    pub(crate) fn new() -> Result<Self, Failure> {
        let on = |kind| signal(kind).map_err(Failure::failed);
        // Read before a handler is installed, which would change it.
        let is_ignored = hub_platform::ignores_hangup();
        let hangup = if is_ignored { None } else { Some(on(SignalKind::hangup())?) };
        Ok(Self { signals: [on(SignalKind::interrupt())?, on(SignalKind::terminate())?], hangup })
    }

    pub(crate) async fn recv(&mut self) {
        let [interrupt, terminate] = &mut self.signals;
        let hangup = OptionFuture::from(self.hangup.as_mut().map(Signal::recv));
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            Some(_) = hangup => {}
        }
    }
}

/// A running cluster, its traffic, and what the terminal shows of them.
struct Session {
    cluster: DevCluster,
    demo: Option<Demo>,
    /// Nodes to restart, and when.
    pending_restarts: Vec<(Instant, usize)>,
    restart: bool,
    bar: ProgressBar,
    leaders: watch::Receiver<Leaders>,
    shown: Leaders,
    _leader_poller: JoinSet<()>,
}

/// The leader of each group.
type Leaders = BTreeMap<String, Option<u64>>;

fn leaders(view: &ClusterView) -> Leaders {
    view.groups.iter().map(|(name, group)| (name.into_str().to_owned(), group.leader)).collect()
}

impl Session {
    fn new(
        cluster: DevCluster,
        demo: Option<Demo>,
        restart: bool,
        client: &Client,
        view: ClusterView,
    ) -> Result<Self, Failure> {
        let bar = if output::is_stderr_terminal() {
            let style = ProgressStyle::with_template("{spinner} {msg}").map_err(Failure::failed)?;
            ProgressBar::new_spinner().with_style(style)
        } else {
            ProgressBar::hidden()
        };
        let shown = leaders(&view);
        let (sender, leaders) = watch::channel(shown.clone());
        let mut poller = JoinSet::new();
        poller.spawn(poll_leaders(client.within(LEADER_POLL_INTERVAL * 2), sender));
        Ok(Self {
            cluster,
            demo,
            pending_restarts: Vec::new(),
            restart,
            bar,
            leaders,
            shown,
            _leader_poller: poller,
        })
    }

    /// Reports events until the user stops it.
    async fn watch(&mut self, stop: &mut ShutdownSignal) -> Result<(), Failure> {
        let interactive = !self.bar.is_hidden();
        let mut tick = tokio::time::interval(if interactive {
            Duration::from_millis(200)
        } else {
            COUNTERS_LOG_INTERVAL
        });
        loop {
            let next = self.pending_restarts.first().map(|(due, _)| tokio::time::sleep_until((*due).into()));
            tokio::select! {
                () = stop.recv() => return Ok(()),
                (index, status) = self.cluster.wait_for_exit() => self.on_node_exit(index, status),
                Some(()) = OptionFuture::from(next) => self.restart_next()?,
                Ok(()) = self.leaders.changed() => self.report_leaders(),
                _ = tick.tick() => self.report_counters(interactive),
            }
        }
    }

    fn note(&self, text: &str) {
        self.bar.suspend(|| output::note(text));
    }

    fn on_node_exit(&mut self, index: usize, status: std::process::ExitStatus) {
        let name = screen::node_name(&self.cluster, index);
        let then = if self.restart { "it comes back in 5 s" } else { "it stays down (--no-restart)" };
        self.note(&format!("{name} ended ({status}); {then}"));
        if self.restart {
            self.pending_restarts.push((source::instant() + RESTART_DELAY, index));
        }
    }

    fn restart_next(&mut self) -> Result<(), Failure> {
        if self.pending_restarts.is_empty() {
            return Ok(());
        }
        let (_, index) = self.pending_restarts.remove(0);
        self.cluster.restart(index).map_err(Failure::failed)?;
        let pid = self.cluster.nodes().get(index).and_then(hub_devtools::dev_cluster::Node::pid);
        let name = screen::node_name(&self.cluster, index);
        self.note(&format!("{name} is back: kill -9 {}", pid.unwrap_or(0)));
        Ok(())
    }

    fn report_leaders(&mut self) {
        let now = self.leaders.borrow_and_update().clone();
        for (group, after) in &now {
            let before = self.shown.get(group).copied().flatten();
            let name = |id: Option<u64>| id.map_or_else(|| "nobody".to_owned(), |id| format!("node {id}"));
            if before != *after {
                self.note(&format!("leader of {group}: {} → {}", name(before), name(*after)));
            }
        }
        self.shown = now;
    }

    fn report_counters(&self, interactive: bool) {
        let Some(demo) = &self.demo else { return };
        let line = screen::counters(&demo.counts());
        if interactive {
            self.bar.set_message(line);
            self.bar.tick();
        } else {
            output::note(&line);
        }
    }

    /// Stops the nodes in an orderly way, or at once if it is asked a second time.
    async fn shutdown(self, stop: &mut ShutdownSignal) -> Result<(), Failure> {
        let last = self.demo.as_ref().map(Demo::counts);
        self.bar.finish_and_clear();
        if let Some(counts) = last {
            output::note(&screen::counters(&counts));
        }
        drop(self.demo);
        output::note("stopping…");
        tokio::select! {
            stopped = self.cluster.stop() => stopped.map_err(Failure::failed),
            () = stop.recv() => Ok(()),
        }
    }
}

/// Reads the leaders every second.
async fn poll_leaders(client: Client, sender: watch::Sender<Leaders>) {
    loop {
        tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        if let Ok(view) = crate::commands::cluster::read(&client).await {
            let now = leaders(&view);
            sender.send_if_modified(|current| {
                let changed = *current != now;
                *current = now;
                changed
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_sane() {
        assert!(parse_rate("50").is_ok());
        for text in ["0", "-1", "x", "NaN", "inf"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
    }
}
