//! The `message-hub` program. Its commands are in [`commands`]; the other modules are what they share.

mod allocator;
mod arg_parsers;
mod args;
mod bulk;
mod commands;
mod completers;
mod daemon_args;
mod definition;
mod exit;
mod name_use;
mod output;
mod owners;
mod pages;
mod time_args;
mod unregistered;
mod watch;
mod yaml;

use std::ffi::OsString;
use std::process::ExitCode;

use args::Format;
use clap::builder::ValueParser;
use clap::error::ContextKind;
use clap::{Arg, ArgMatches, CommandFactory as _, FromArgMatches as _, Parser};
use commands::{Command, completions};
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
    match commands::run(cli.command).and_then(|()| Output::new(format).finish()) {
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

#[cfg(test)]
mod offered_commands;
#[cfg(test)]
mod testing;
