//! Pages of `docs/` that must agree with the program. Three of them are made from its own tables:
//! `HUB_WRITE_PAGES=1` writes them.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::Context;
use hub_core::error::CATALOGUE;
use hub_node::config::{KEYS, SECTIONS};

use crate::surfaces::help_of;

/// Compares a page of `docs/` with what it must say.
fn check(name: &str, text: &str) -> anyhow::Result<()> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name);
    if std::env::var_os("HUB_WRITE_PAGES").is_some() {
        fs::write(&path, text)?;
    }
    let differs = fs::read_to_string(&path)? != text;
    anyhow::ensure!(!differs, "docs/{name} is outdated: run this test with HUB_WRITE_PAGES=1");
    Ok(())
}

/// Text within a cell of a table.
fn cell(text: &str) -> String {
    text.replace('|', "\\|").replace('<', "\\<")
}

/// The lines of a doc comment as one.
fn joined(doc: &[&str]) -> String {
    doc.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ")
}

#[test]
fn every_setting() -> anyhow::Result<()> {
    let mut text = String::from(
        "# Settings\n\n\
         Set them in `message-hub.toml`, in the environment, or with flags of `serve`. Flags override the environment, and the \
         environment overrides the file. [Change settings](operate.md#change-settings) shows how, and how to write values.\n\n\
         ```sh\n\
         message-hub config default > message-hub.toml     # every setting with its default, commented out\n\
         message-hub config check --config message-hub.toml\n\
         message-hub config show                           # each value, and where it comes from\n\
         ```\n\n\
         - In the environment, a setting is called `MESSAGE_HUB_SECTION__NAME`: `raft.tls.mode` is `MESSAGE_HUB_RAFT__TLS__MODE`. \
         Some have a short name as well.\n\
         - Add `_FILE` to the name of a secret to read it from a file.\n\
         - A running node applies settings marked ↻ on SIGHUP (`systemctl reload message-hub`). The others need a restart.\n",
    );
    for (section, doc) in SECTIONS {
        writeln!(
            text,
            "\n## {section}\n\n{}\n\n| setting | default | meaning |\n|---|---|---|",
            joined(doc)
        )?;
        for key in KEYS.iter().filter(|key| key.section == *section) {
            let reload = if key.reload { " ↻" } else { "" };
            let default = if key.default.is_empty() { String::new() } else { format!("`{}`", key.default) };
            let env = key.env.map(|name| format!(" Environment: `{name}`.")).unwrap_or_default();
            writeln!(text, "| `{}`{reload} | {default} | {}{env} |", key.name, cell(&joined(key.doc)))?;
        }
    }
    check("settings.md", &text)
}

#[test]
fn every_command() -> anyhow::Result<()> {
    let mut text = String::from(
        "# Commands\n\n\
         `message-hub COMMAND --help` shows the options of a command. Data goes to standard output, and everything else to \
         standard error.\n\n\
         With `--output json`, a command that succeeds always prints JSON: `{\"done\": true}` if it has nothing else to say. A bulk command \
         without a match prints its count, as with `--dry-run`. Errors go to standard error, and the exit code tells them apart.\n\n\
         ## Exit codes\n\n\
         | code | meaning |\n\
         |---|---|\n\
         | 0 | done |\n\
         | 1 | tried and failed |\n\
         | 2 | the command line or a setting is wrong |\n\
         | 3 | refused; nothing was done |\n\
         | 4 | the outcome is unknown: it may have been done |\n\
         | 5 | no node was reachable |\n\
         | 6 | only a part was done |\n\n\
         `message-hub explain` gives the cause of an [error code](errors.md), and what to do.\n\n\
         ## All commands\n\n\
         | command | what it does |\n\
         |---|---|\n",
    );

    for help in help_of(&[])?.iter().skip(1) {
        let summary: Vec<&str> = help.text.lines().take_while(|line| !line.is_empty()).collect();
        let emphasis = if help.command.len() == 1 { "**" } else { "" };
        let command = help.command.join(" ");
        writeln!(text, "| {emphasis}`{command}`{emphasis} | {} |", cell(&joined(&summary)))?;
    }
    check("commands.md", &text)
}

#[test]
fn every_error() -> anyhow::Result<()> {
    let mut text = String::from(
        "# Errors\n\n\
         Every refusal has a code that never changes its meaning. Only a request header that cannot be read gets a plain status. \
         Programs find the code in the field `code` of an error answer \
         (`application/problem+json`), people in the last line of a command or a log. On the command line:\n\n\
         ```sh\n\
         message-hub explain HUB-1202\n\
         ```\n",
    );
    let groups = [
        (1000, "Requests"),
        (1100, "Sign-in"),
        (1200, "Messages"),
        (1300, "Services"),
        (1400, "Cluster"),
        (1500, "Circuit breakers"),
        (1600, "Transactions"),
        (1700, "Sagas"),
        (1800, "Schedules"),
        (2000, "Nodes"),
        (3000, "Command line"),
    ];
    let mut groups = groups.into_iter().peekable();
    for entry in CATALOGUE {
        if let Some((_, title)) = groups.next_if(|(first, _)| entry.code.0 >= *first) {
            writeln!(text, "\n## {title}\n\n| code | meaning | cause | what to do |\n|---|---|---|---|")?;
        }
        let answered = if entry.status == 0 { String::new() } else { format!(" ({})", entry.status) };
        let title = cell(entry.title);
        let cause = cell(entry.cause);
        let cure = cell(entry.cure);
        writeln!(text, "| {} | {title}{answered} | {cause} | {cure} |", entry.code)?;
    }
    anyhow::ensure!(groups.next().is_none(), "a group without codes");
    check("errors.md", &text)
}

#[test]
fn the_way_through_the_code() -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(root.join("docs/architecture.md"))?;
    let named = page.lines().filter_map(|line| {
        let (file, rest) = line.strip_prefix("| `")?.split_once("` | `")?;
        Some((file, rest.split_once('`')?.0))
    });
    let mut count = 0;
    for (file, function) in named {
        let text = fs::read_to_string(root.join(file))
            .with_context(|| format!("docs/architecture.md names {file}"))?;
        let start = format!("fn {function}");
        anyhow::ensure!(
            text.contains(&start),
            "docs/architecture.md names {function}, which is not in {file}"
        );
        count += 1;
    }
    anyhow::ensure!(count > 30, "docs/architecture.md names only {count} files");
    Ok(())
}
