//! `config`: explains the settings, checks them, and shows their current values.

use clap::Subcommand;
use hub_node::config::{self, ServeFlags};
use hub_node::error::CodedError;

use crate::{Failure, output};

/// Show and check settings.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print a configuration file with every setting, its default and its meaning.
    Default,
    /// Check file, environment and flags, and list every mistake.
    Check(Box<ServeFlags>),
    /// Print the settings as `serve` would read them now, where each came from, and which ones change without
    /// a restart; secrets are left out.
    Show(Box<ServeFlags>),
}

pub(crate) fn run(args: Args) -> Result<(), Failure> {
    match args.command {
        Command::Default => output::print(config::default_toml().as_bytes()),
        Command::Check(flags) => {
            load(&flags)?;
            output::note("the configuration is valid");
            Ok(())
        }
        Command::Show(flags) => output::print(config::show(&load(&flags)?).as_bytes()),
    }
}

/// Reads the settings from all their sources. Reports every mistake, and warns of every value that may be
/// one.
pub(crate) fn load(flags: &ServeFlags) -> Result<config::Loaded, Failure> {
    let loaded = load_from(&flags.inputs())?;
    for warning in &loaded.warnings {
        output::note(&format!("warning: {warning}"));
    }
    Ok(loaded)
}

/// The same without the warnings.
pub(crate) fn load_from(inputs: &config::Inputs) -> Result<config::Loaded, Failure> {
    Ok(config::load(inputs).map_err(CodedError::from)?)
}
