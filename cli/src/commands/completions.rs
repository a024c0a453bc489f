//! `completions`: prints the scripts for shell completion. In bash, zsh and fish, they also complete names
//! from the cluster.

use std::fs::File;

use clap::CommandFactory as _;
use clap_complete::Shell;
use clap_complete::env::{Bash, CompleteEnv, EnvCompleter, Fish, Zsh};

use crate::{Cli, Failure, output};

const PROGRAM: &str = "message-hub";
/// Set by the shell when it asks for completions.
const COMPLETE_VAR: &str = "MESSAGE_HUB_COMPLETE";
/// Zsh runs a script in `fpath` as a function, whose first call must complete, too.
const ZSH_FUNCTION: &[u8] =
    b"if [ \"$funcstack[1]\" = _message-hub ]; then _clap_dynamic_completer_message_hub \"$@\"; fi\n";

/// Print completions for a shell.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: message-hub completions bash > \
~/.local/share/bash-completion/completions/message-hub\n\nIn bash, zsh and fish, they include the names of your services, \
nodes and dead letters. Print them again after an upgrade.")]
pub(crate) struct Args {
    /// The shell.
    #[arg(value_enum)]
    shell: Shell,
}

pub(crate) fn run(args: Args) -> Result<(), Failure> {
    let mut script = Vec::new();
    let live: &dyn EnvCompleter = match args.shell {
        Shell::Bash => &Bash,
        Shell::Fish => &Fish,
        Shell::Zsh => &Zsh,
        other => {
            clap_complete::generate(other, &mut Cli::command(), PROGRAM, &mut script);
            return output::print(&script);
        }
    };
    live.write_registration(COMPLETE_VAR, PROGRAM, PROGRAM, PROGRAM, &mut script).map_err(Failure::failed)?;
    if args.shell == Shell::Zsh {
        script.extend(ZSH_FUNCTION);
    }
    output::print(&script)
}

/// Answers a shell that asks for completions and exits. Otherwise does nothing.
pub(crate) fn complete_if_requested() {
    let is_requested = std::env::var_os(COMPLETE_VAR).is_some_and(|shell| !shell.is_empty() && shell != "0");
    if is_requested && let Ok(nowhere) = File::options().write(true).open("/dev/null") {
        // The shell would show warnings and errors in the middle of the line that is being typed.
        let _or_they_are_shown = rustix::stdio::dup2_stderr(nowhere);
    }
    CompleteEnv::with_factory(Cli::command).var(COMPLETE_VAR).complete();
}

#[cfg(test)]
mod tests {
    use clap::{Command, ValueHint};

    use super::*;

    fn file_hints(command: &Command) -> Vec<(String, ValueHint)> {
        let is_file = |arg: &&clap::Arg| {
            arg.get_value_names().is_some_and(|names| names.iter().any(|name| name.starts_with("FILE")))
        };
        let own = command.get_arguments().filter(is_file);
        own.map(|arg| (format!("{} {}", command.get_name(), arg.get_id()), arg.get_value_hint()))
            .chain(command.get_subcommands().flat_map(file_hints))
            .collect()
    }

    #[test]
    fn every_file_argument_is_completed_with_paths() {
        let hints = file_hints(&Cli::command());
        assert!(hints.iter().any(|(name, _)| name == "apply file"), "{hints:?}");

        let is_path = |hint| matches!(hint, ValueHint::FilePath | ValueHint::AnyPath);
        let others: Vec<_> = hints.iter().filter(|(_, hint)| !is_path(*hint)).collect();
        assert!(others.is_empty(), "{others:?}");
    }
}
