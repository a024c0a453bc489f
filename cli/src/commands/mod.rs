//! The commands: one module for each, with its arguments and its output.

pub(crate) mod access;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod breakers;
pub(crate) mod bridge;
pub(crate) mod certs;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod context;
pub(crate) mod dead_letters;
pub(crate) mod dev;
pub(crate) mod doctor;
pub(crate) mod explain;
pub(crate) mod health;
pub(crate) mod login;
pub(crate) mod manifest;
pub(crate) mod messages;
pub(crate) mod migrate;
pub(crate) mod overview;
pub(crate) mod participant;
pub(crate) mod queues;
pub(crate) mod relay;
pub(crate) mod revocations;
pub(crate) mod sagas;
pub(crate) mod schedules;
pub(crate) mod serve;
pub(crate) mod services;
pub(crate) mod store;
pub(crate) mod timeline;
pub(crate) mod token;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod whoami;

use clap::Subcommand;

use crate::exit::Failure;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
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

pub(crate) fn run(command: Command) -> Result<(), Failure> {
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
