//! Checks what `deny.toml` cannot say about the dependencies of the workspace's crates.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;
use cargo_metadata::{DependencyKind, Metadata, MetadataCommand};

/// The workspace's own crates.
pub(crate) fn workspace() -> anyhow::Result<Metadata> {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml");
    Ok(MetadataCommand::new().manifest_path(manifest).no_deps().exec()?)
}

/// Dependencies that `deny.toml` allows a crate, but that only its tests and examples may use.
const NOT_IN_PROGRAMS: [(&str, &str); 2] = [("message-hub", "sqlx"), ("message-hub", "tonic")];

#[test]
fn what_examples_need_stays_out_of_the_program() -> anyhow::Result<()> {
    let metadata = workspace()?;
    for (name, dependency) in NOT_IN_PROGRAMS {
        let package = metadata.workspace_packages().into_iter().find(|package| package.name == name);
        let package = package.with_context(|| format!("no crate {name}"))?;
        let named: Vec<_> = package.dependencies.iter().filter(|one| one.name == dependency).collect();
        assert!(!named.is_empty(), "{name} does not name {dependency} any more: the exception can go");
        assert!(named.iter().all(|one| one.kind == DependencyKind::Development), "{name} names {dependency}");
    }
    Ok(())
}

/// Dependencies that only generated code uses, or that are listed only to turn on their features.
const UNNAMED: [(&str, &str); 2] = [("hub-raft", "tonic-prost"), ("hub-api", "flate2")];

#[test]
fn every_dependency_is_named_by_its_crate() -> anyhow::Result<()> {
    let metadata = workspace()?;
    let mut unused = Vec::new();
    // That crate has no code.
    for package in metadata.workspace_packages().into_iter().filter(|one| one.name != "hub-workspace-hack") {
        let folder = package.manifest_path.parent().context("a manifest without a folder")?;
        let mut words = BTreeSet::new();
        for part in ["src", "tests", "examples", "build.rs"] {
            gather_words(folder.join(part).as_std_path(), &mut words)?;
        }
        let named = |name: &str| {
            words.contains(&name.replace('-', "_")) || UNNAMED.contains(&(package.name.as_str(), name))
        };
        let dependencies = package.dependencies.iter().map(|one| one.rename.as_ref().unwrap_or(&one.name));
        unused
            .extend(dependencies.filter(|name| !named(name)).map(|name| format!("{} {name}", package.name)));
    }
    assert!(unused.is_empty(), "nothing uses {unused:?}");
    Ok(())
}

/// Every word of the Rust files at and under `path`.
fn gather_words(path: &Path, words: &mut BTreeSet<String>) -> anyhow::Result<()> {
    if path.is_dir() {
        for entry in std::fs::read_dir(path)? {
            gather_words(&entry?.path(), words)?;
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") && path.exists() {
        let text = std::fs::read_to_string(path)?;
        words.extend(text.split(|c: char| !c.is_alphanumeric() && c != '_').map(ToOwned::to_owned));
    }
    Ok(())
}
