//! `store`: moves messages from one store to another.

mod copy;
mod import;
mod progress;

use clap::Subcommand;

use crate::Failure;

/// Move messages from one store to another.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Move the messages of a stopped node's data folder into the database at DATABASE_URL; the node then
    /// goes on there.
    ///
    /// Copies all messages in every state, with their attempts and idempotency keys. If it is interrupted,
    /// run the same command again: it continues where it stopped. At no moment can nodes start with both the
    /// folder and the database. The old data is set aside in the folder. If there was a cluster, remove its
    /// other nodes first and copy the one that remains; the others return with `serve --rejoin`.
    Copy(copy::Args),
    /// Send the unfinished messages in another hub's PostgreSQL table `messages` to a running Message Hub.
    ///
    /// Stop the old hub first. Its database is only read. A journal records the accepted rows, so you can run
    /// the command again at any time: it sends only what is missing. The token needs the scopes
    /// messages:admin and services:read. Exit code 6 if some rows were refused, and 4 if the outcome of some
    /// is unknown.
    Import(import::Args),
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    match args.command {
        Command::Copy(args) => copy::run(args).await,
        Command::Import(args) => import::run(args).await,
    }
}
