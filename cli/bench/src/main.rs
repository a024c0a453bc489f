//! `hub-bench`: the measurements that only contributors make. It is not shipped.

mod aged;
mod compare;

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, bail, ensure};
use clap::Parser as _;
use comfy_table::{Table, presets};
use hub_devtools::bench::{Handler, Harness, HarnessOptions};
use hub_devtools::note;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};

use self::aged::AgedOptions;
use self::compare::{CompareOptions, Comparison};

/// Measures builds of message-hub. Exits with 1 if anything accepted was lost.
#[derive(Debug, clap::Parser)]
struct Args {
    #[command(subcommand)]
    command: Command,
    /// The program to measure [default: message-hub in the folder of this one].
    #[arg(long, global = true)]
    program: Option<PathBuf>,
    /// Folder for the nodes' data, on a disk [default: the system's temporary folder].
    #[arg(long, global = true, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Prints the result as JSON.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Fills the nodes with history; measures a restart, an absence, the replacement of a node and a backup,
    /// under load.
    Aged(AgedOptions),
    /// Measures the program and others in turn, and sets their figures side by side.
    Compare(CompareOptions),
}

#[tokio::main]
async fn main() -> ExitCode {
    match Box::pin(run(Args::parse())).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            note(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

async fn run(Args { command, program, data, json }: Args) -> anyhow::Result<()> {
    if cfg!(debug_assertions) {
        note("warning: this is a debug build: build with `--profile dist` to measure");
    }
    // The receiver needs a connection for each delivery in flight.
    let files = Rlimit { current: hub_platform::max_open_files(), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, files).context("the limit of open files cannot be raised")?;

    let hub = HarnessOptions {
        urls: Vec::new(),
        token: None,
        program: program.unwrap_or(std::env::current_exe()?.with_file_name("message-hub")),
        nodes: 3,
        data,
        profile: None,
        settings: Vec::new(),
        servers: Vec::new(),
        receiver: Ipv4Addr::LOCALHOST.into(),
        handler: Handler::default(),
        targets: 4,
        deliver: true,
    };
    let lost = match command {
        Command::Aged(options) => {
            let report = unless_stopped(measure_aged(hub, &options)).await?;
            let rows = report.lines().into_iter().map(|(name, value)| vec![name, value]);
            print(&report, rows, json)?;
            report.lost
        }
        Command::Compare(options) => {
            let comparison = Comparison::new(hub, options)?;
            let measured = unless_stopped(comparison.run()).await.and_then(|report| {
                print(&report, std::iter::once(report.headers()).chain(report.rows()), json)?;
                Ok(report.lost)
            });
            let cleared = unless_stopped(comparison.clear()).await;
            if let (Err(error), Err(_)) = (&cleared, &measured) {
                note(&format!("warning: the database of the comparison may be left: {error:#}"));
            }
            let lost = measured?;
            cleared?;
            lost
        }
    };
    ensure!(lost == 0, "{lost} accepted messages or transactions were lost");
    Ok(())
}

async fn measure_aged(hub: HarnessOptions, options: &AgedOptions) -> anyhow::Result<aged::AgedReport> {
    let hub = HarnessOptions { nodes: options.nodes.into(), settings: options.set.clone(), ..hub };
    let mut harness = Harness::build(&hub).await?;
    harness.open().await?;
    let report = aged::run(&mut harness, options).await?;
    harness.close().await?;
    Ok(report)
}

/// A signal drops `work`. Nodes that it has started then end, and their data goes.
async fn unless_stopped<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        done = work => done,
        _ = interrupt.recv() => bail!("stopped"),
        _ = terminate.recv() => bail!("stopped"),
    }
}

fn print(report: &impl Serialize, rows: impl Iterator<Item = Vec<String>>, json: bool) -> anyhow::Result<()> {
    let text = if json {
        serde_json::to_string_pretty(report)?
    } else {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).add_rows(rows);
        table.trim_fmt()
    };
    Ok(writeln!(std::io::stdout(), "{text}")?)
}
