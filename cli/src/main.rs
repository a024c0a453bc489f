//! The `message-hub` binary: one file for each command, one that prints, and one that turns failures into
//! exit codes.

mod access;
mod allocator;
mod arg_parsers;
mod args;
mod backup;
mod batch_policy;
mod bench;
mod bench_job;
mod breakers;
mod bridge;
mod bulk;
mod certs;
mod cluster;
mod cluster_status;
mod cluster_upgrade;
mod completers;
mod completions;
mod config;
mod context;
mod context_file;
mod daemon;
mod dead_letters;
mod definition;
mod dev;
mod dev_database;
mod dev_discovery;
mod dev_screen;
mod dev_settings;
mod doctor;
mod exit;
mod explain;
mod health;
mod login;
mod manifest;
mod messages;
mod migrate;
mod name_use;
mod output;
mod overview;
mod owners;
mod pages;
mod participant;
mod queues;
mod recover;
mod relay;
mod revocations;
mod sagas;
mod schedules;
mod serve;
mod services;
mod store;
mod time_args;
mod timeline;
mod token;
mod topics;
mod transactions;
mod unregistered;
mod watch;
mod whoami;
mod yaml;

use std::ffi::OsString;
use std::process::ExitCode;

use args::Format;
use clap::builder::ValueParser;
use clap::error::ContextKind;
use clap::{Arg, ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use exit::{Exit, Failure};
use output::{Output, note};

/// Carries messages between services, from any node, and loses none.
#[derive(Debug, Parser)]
#[command(name = "message-hub", version, max_term_width = 110, after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

const EXIT_CODES: &str = "Exit codes: 0 done, 1 failed, 2 wrong use, 3 refused by the hub, 4 outcome unknown (it \
may have been done), 5 no node reachable, 6 only a part done.\nData goes to standard output, \
everything else to standard error.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one node.
    Serve(Box<serve::Args>),
    /// Run a whole cluster on this machine, with a demo service and live traffic.
    Dev(dev::Args),
    /// Show what is wrong, and the next step.
    Overview(overview::Args),
    /// Send, receive, look up, list and cancel messages.
    Messages(messages::Args),
    /// Show the messages, copies, sagas and transactions of one correlation id.
    Timeline(timeline::Args),
    /// Show, replay or discard messages that could not be delivered.
    DeadLetters(dead_letters::Args),
    /// Send the rows of an application's outbox table, from PostgreSQL or SQLite.
    Relay(relay::Args),
    /// Carry messages between the hub and services that use RabbitMQ, in both directions.
    Bridge(bridge::Args),
    /// Register services, and see how they are.
    Services(services::Args),
    /// Create topics, and subscribe services to them.
    Topics(topics::Args),
    /// Send messages at fixed times.
    Schedules(schedules::Args),
    /// Make services, topics, subscriptions, schedules and access rules match a YAML file.
    Apply(manifest::apply::Args),
    /// Print services, topics, subscriptions, schedules and access rules as a file for `apply`.
    Export(manifest::export::Args),
    /// Say who may send to a service or a topic, and who may subscribe.
    Access(access::Args),
    /// Show and control circuit breakers.
    Breakers(breakers::Args),
    /// Begin, end and show distributed transactions.
    Transactions(transactions::Args),
    /// Start and show sagas, and move on those that are stuck.
    Sagas(sagas::Args),
    /// Test participants of transactions.
    Participant(participant::Args),
    /// Show and operate the cluster.
    Cluster(cluster::Args),
    /// Take, check and restore backups.
    Backup(backup::Args),
    /// Show and check settings.
    Config(config::Args),
    /// Ask whether a node takes traffic; with several addresses, whether each of them does.
    ///
    /// Exit code 3 if it does not, 5 if it does not answer.
    Health(health::Args),
    /// Check everything that a node needs, and say how to fix what is wrong.
    Doctor(doctor::Args),
    /// Bring the database of the messages up to date.
    Migrate(migrate::Args),
    /// Move messages from one store to another.
    Store(store::Args),
    /// Show, create and empty the broker's queues.
    Queues(queues::Args),
    /// Create an authority and certificates for the nodes of a cluster.
    Certs(certs::Args),
    /// Create an access token.
    Token(token::Args),
    /// Sign in with the hub's single sign-on, and keep the token for later commands.
    Login(login::LoginArgs),
    /// Forget the token that `login` has kept.
    Logout(login::LogoutArgs),
    /// Show who your token is, what it may do, and why.
    Whoami(whoami::Args),
    /// Revoke tokens.
    Revocations(revocations::Args),
    /// Explain an error code: cause and cure.
    Explain(explain::Args),
    /// Name the clusters that you work with, and choose one.
    Context(context::Args),
    /// Print completions for a shell.
    Completions(completions::Args),
    /// Measure speed and safety with real processes.
    Bench(bench::Args),
}

fn main() -> ExitCode {
    completions::complete_if_requested();
    let (cli, format) = match parse(&std::env::args_os().collect::<Vec<_>>()) {
        Ok(parsed) => parsed,
        Err(error) => {
            let wrong = error.use_stderr();
            output::print_clap_error(&error);
            return if wrong { Exit::Usage.into() } else { Exit::Ok.into() };
        }
    };
    match run(cli.command).and_then(|()| Output::new(format).finish()) {
        Ok(()) => Exit::Ok.into(),
        Err(failure) => {
            output::print_failure(&failure);
            failure.exit().into()
        }
    }
}

/// Reads the command line. The usage line of clap's errors lists every option that has a value, even one from
/// the environment, as if you had to give it. So this line comes from a second reading, without the
/// environment.
fn parse(line: &[OsString]) -> Result<(Cli, Format), clap::Error> {
    let matches = Cli::command().try_get_matches_from(line).map_err(|mut error| {
        let typed = without_env(Cli::command()).try_get_matches_from(line).err();
        let same = typed.as_ref().filter(|typed| typed.kind() == error.kind());
        if let Some(usage) = same.and_then(|typed| typed.get(ContextKind::Usage)) {
            error.insert(ContextKind::Usage, usage.clone());
        }
        error
    })?;
    let cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut Cli::command()))?;
    Ok((cli, requested_format(&matches)))
}

/// The value of `--output`, which not every command has.
fn requested_format(matches: &ArgMatches) -> Format {
    match matches.subcommand() {
        Some((_, inner)) => requested_format(inner),
        None => matches.try_get_one("output").ok().flatten().copied().unwrap_or_default(),
    }
}

/// The same command without the environment. It does not check values, since the checks would print their
/// warnings again.
fn without_env(command: clap::Command) -> clap::Command {
    let plain = |arg: Arg| arg.env(None::<&str>).value_parser(None::<ValueParser>);
    command.mut_args(plain).mut_subcommands(without_env)
}

fn run(command: Command) -> Result<(), Failure> {
    match command {
        Command::Serve(args) => serve::run(*args),
        Command::Dev(args) => block_on(dev::run(args)),
        Command::Login(args) => block_on(login::login(args)),
        Command::Logout(args) => login::logout(&args),
        Command::Whoami(args) => block_on(whoami::run(args)),
        Command::Overview(args) => block_on(overview::run(args)),
        Command::Messages(args) => block_on(messages::run(args)),
        Command::Timeline(args) => block_on(timeline::run(args)),
        Command::DeadLetters(args) => block_on(dead_letters::run(args)),
        Command::Relay(args) => block_on(relay::run(args)),
        Command::Bridge(args) => block_on(bridge::run(args)),
        Command::Services(args) => block_on(services::run(args)),
        Command::Topics(args) => block_on(topics::run(args)),
        Command::Schedules(args) => block_on(schedules::run(args)),
        Command::Apply(args) => block_on(manifest::apply::run(args)),
        Command::Export(args) => block_on(manifest::export::run(args)),
        Command::Access(args) => block_on(access::run(args)),
        Command::Breakers(args) => block_on(breakers::run(args)),
        Command::Transactions(args) => block_on(transactions::run(args)),
        Command::Sagas(args) => block_on(sagas::run(args)),
        Command::Participant(args) => block_on(participant::run(args)),
        Command::Cluster(args) => block_on(cluster::run(args)),
        Command::Backup(args) => block_on(backup::run(args)),
        Command::Config(args) => config::run(args),
        Command::Health(args) => block_on(health::run(args)),
        Command::Doctor(args) => block_on(doctor::run(args)),
        Command::Migrate(args) => block_on(migrate::run(args)),
        Command::Store(args) => block_on(store::run(args)),
        Command::Queues(args) => block_on(queues::run(args)),
        Command::Certs(args) => certs::run(&args),
        Command::Token(args) => token::run(args),
        Command::Revocations(args) => block_on(revocations::run(args)),
        Command::Explain(args) => explain::run(args),
        Command::Context(args) => context::run(args),
        Command::Completions(args) => completions::run(args),
        Command::Bench(args) => block_on(bench::run(args)),
    }
}

/// Runs everything on this thread. Child processes that must die with their parent die with the *thread* that
/// started them. The load generator also leaves the other cores to the nodes.
fn block_on<F: Future<Output = Result<(), Failure>>>(work: F) -> Result<(), Failure> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::failed)?;
    runtime.block_on(work)
}

#[cfg(test)]
mod offered_commands;
#[cfg(test)]
mod testing;
