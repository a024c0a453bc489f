//! Checks the commands that the hub offers against the definitions of the command line.

use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory as _};
use hub_types::command::{PATTERNS, SEND_PATTERN, render};

use crate::{Cli, without_env};

#[test]
fn each_offered_command_has_the_options_and_arguments_of_its_definition() {
    let mut cli = without_env(Cli::command());
    let mut parse = |pattern: &str| {
        cli.try_get_matches_from_mut(render(pattern, &vec!["x".to_owned(); pattern.len()]).split(' '))
    };
    for pattern in PATTERNS.iter().copied().chain([SEND_PATTERN]) {
        if let Err(error) = parse(pattern) {
            panic!("{pattern}: {error}");
        }
    }
    assert!(parse("dead-letters jobs stop {}").is_err());
}

/// The first subcommand or option that does not exist, in the words after `message-hub`.
fn unknown_word<'a>(cli: &Command, text: &'a str) -> Option<&'a str> {
    let mut words = text.split_whitespace().map(|word| word.trim_end_matches(['.', ',', ':']));
    // Otherwise, the text is about the program itself.
    let mut command = cli.find_subcommand(words.next()?)?;
    for word in words {
        if let Some(option) = word.strip_prefix("--") {
            let name = option.split('=').next()?;
            let has_name = |arg: &clap::Arg| {
                arg.get_long_and_visible_aliases().is_some_and(|names| names.contains(&name))
            };
            if !command.get_arguments().any(has_name) {
                return Some(word);
            }
        } else if command.is_subcommand_required_set() {
            let Some(subcommand) = command.find_subcommand(word) else { return Some(word) };
            command = subcommand;
        }
    }
    None
}

#[test]
fn no_error_or_help_text_names_a_command_or_an_option_that_does_not_exist() {
    let mut cli = Cli::command();
    cli.build();
    assert_eq!(unknown_word(&cli, "messages list --stuck"), Some("--stuck"));
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut paths = Vec::from(
        ["api", "cli", "clients/rust", "core", "node", "raft", "storage"].map(|name| root.join(name)),
    );
    let mut checked = 0;
    let mut wrong = Vec::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() && !path.ends_with("tests") {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs" || extension == "html") {
            let source = fs::read_to_string(&path).unwrap().replace("\\\n", "");
            // A byte string is no text for people.
            for rest in source.replace("b\"message-hub", "").split("message-hub ").skip(1) {
                let command = rest.split(['`', '"', '\n', '\\', ';', '<']).next().unwrap();
                wrong.extend(
                    unknown_word(&cli, command)
                        .map(|word| format!("{}: {word} in {command}", path.display())),
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 100 && wrong.is_empty(), "of {checked}: {wrong:#?}");
}
