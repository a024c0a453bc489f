//! House rules over the text of every Rust file that no lint knows.

use std::fs;
use std::path::{Path, PathBuf};

use hub_node::config::KEYS;

/// The folders with Rust code.
const FOLDERS: &[&str] =
    &["api", "chaos-tests", "cli", "clients/rust", "core", "node", "raft", "storage", "support"];

/// What says that work was left undone. Put together here so that this file does not trip over itself.
const UNDONE: &[&str] =
    &[concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X"), concat!("for ", "now,")];

/// Written by a program, from `hub_raft.proto`.
const GENERATED: &str = "raft/proto/hub_raft.rs";

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn rust_files() -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut open: Vec<PathBuf> = FOLDERS.iter().map(|name| root().join(name)).collect();
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.ends_with(GENERATED) {
                continue;
            }
            if path.is_dir() {
                open.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    anyhow::ensure!(files.len() > 30, "the walk found only {} files", files.len());
    Ok(files)
}

/// Runs `rule` over every file; it answers what is wrong with one.
pub(crate) fn check(rule: impl Fn(&Path, &str) -> Option<String>) -> anyhow::Result<()> {
    let mut wrong = Vec::new();
    for path in rust_files()? {
        let text = fs::read_to_string(&path)?;
        let name = path.strip_prefix(root()).unwrap_or(&path);
        wrong.extend(rule(name, &text).map(|what| format!("{}: {what}", name.display())));
    }
    wrong.sort();
    assert!(wrong.is_empty(), "{wrong:#?}");
    Ok(())
}

#[test]
fn every_file_opens_by_saying_what_it_owns() -> anyhow::Result<()> {
    check(|_, text| (!text.starts_with("//! ")).then(|| "does not open with `//! `".to_owned()))
}

#[test]
fn nothing_is_left_for_later() -> anyhow::Result<()> {
    check(|_, text| {
        let found: Vec<_> = UNDONE.iter().filter(|word| text.contains(**word)).collect();
        (!found.is_empty()).then(|| format!("says {found:?}"))
    })
}

/// A setting that a running node takes over must not be read out of those of its start.
#[test]
fn settings_that_change_are_followed() -> anyhow::Result<()> {
    let changing = KEYS.iter().filter(|key| key.reload);
    let reads: Vec<_> = changing.map(|key| format!("base.config.{}", key.path())).collect();
    check(|_, text| {
        let found = reads.iter().find(|read| text.contains(*read))?;
        Some(format!("reads {found} once: follow `base.settings`"))
    })
}
