//! The crates of the workspace depend on each other in one direction: the shared types and core are at the
//! bottom, the program on top. Between api, raft, storage, outbound and telemetry, only tests have
//! dependencies.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand};

/// Which workspace crates a crate may name, for any purpose.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("hub-types", &[]),
    ("hub-core", &["hub-types"]),
    ("hub-tls", &["hub-types"]),
    ("hub-failpoint", &[]),
    ("hub-platform", &[]),
    // They replace published crates that openraft and sqlx use.
    ("base2histogram", &[]),
    ("webpki-roots", &[]),
    ("hub-raft", &["hub-core", "hub-failpoint", "hub-platform", "hub-tls"]),
    ("hub-storage", &["hub-core", "hub-tls", "hub-storage", "hub-test-servers"]),
    // Tests compare the document with what services get, and use the suite's replicator.
    ("hub-api", &["hub-types", "hub-core", "hub-tls", "hub-outbound", "hub-storage"]),
    // It calls the API like any other client.
    ("hub-console", &["hub-types"]),
    ("hub-outbound", &["hub-core", "hub-tls"]),
    ("hub-telemetry", &["hub-core", "hub-tls"]),
    // Their tests use a real store.
    ("hub-node-workers", &["hub-core", "hub-failpoint", "hub-platform", "hub-storage", "hub-outbound"]),
    (
        "hub-node",
        &[
            "hub-node-workers",
            "hub-telemetry",
            "hub-core",
            "hub-platform",
            "hub-tls",
            "hub-raft",
            "hub-storage",
            "hub-api",
            "hub-console",
            "hub-outbound",
        ],
    ),
    // Its users must not compile the state machines of core.
    ("message-hub-client", &["hub-types", "hub-tls"]),
    // They start nodes as processes.
    ("hub-devtools", &["hub-types", "hub-core", "hub-outbound", "hub-platform", "message-hub-client"]),
    // They are clients of the hub, which run beside an application.
    ("hub-daemon", &["hub-types", "message-hub-client"]),
    ("hub-bridge", &["hub-types", "hub-core", "hub-daemon", "hub-storage", "message-hub-client"]),
    ("hub-relay", &["hub-types", "hub-core", "hub-daemon", "hub-storage", "message-hub-client"]),
    (
        "hub-bench",
        &[
            "hub-core",
            "hub-devtools",
            "hub-platform",
            "hub-storage",
            "message-hub-client",
            "hub-test-servers",
        ],
    ),
    (
        "message-hub",
        &[
            "hub-types",
            "hub-core",
            "hub-raft",
            "hub-storage",
            "hub-node",
            "hub-node-workers",
            "hub-platform",
            "hub-bridge",
            "hub-daemon",
            "hub-relay",
            "hub-devtools",
            "message-hub-client",
            "hub-test-servers",
        ],
    ),
    // It only turns on features.
    ("hub-workspace-hack", &["hub-storage"]),
    // These stand outside: they know programs, not their code.
    ("hub-chaos-tests", &["hub-test-servers"]),
    ("hub-test-servers", &[]),
];

/// What core must not reach, however indirectly: no I/O, no clock, no async runtime.
const NOT_IN_CORE: &[&str] =
    &["tokio", "mio", "async-std", "hyper", "axum", "tonic", "openraft", "sqlx", "reqwest", "rustix", "rand"];

fn metadata() -> anyhow::Result<Metadata> {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml");
    let options = ["--filter-platform", "host-tuple", "--locked"].map(String::from);
    Ok(MetadataCommand::new().manifest_path(root).other_options(options).exec()?)
}

#[test]
fn workspace_crates_name_only_what_lies_below() -> anyhow::Result<()> {
    let metadata = metadata()?;
    let members: BTreeSet<String> =
        metadata.workspace_packages().iter().map(|p| p.name.to_string()).collect();
    let known: BTreeSet<String> = ALLOWED_DEPENDENCIES.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(members, known, "a new crate needs its place in ALLOWED_DEPENDENCIES");
    let mut wrong = Vec::new();
    for package in metadata.workspace_packages() {
        let allowed = ALLOWED_DEPENDENCIES
            .iter()
            .find(|(name, _)| *name == package.name.as_str())
            .map_or(&[][..], |(_, to)| to);
        for dependency in &package.dependencies {
            if members.contains(&dependency.name) && !allowed.contains(&dependency.name.as_str()) {
                wrong.push(format!("{} -> {}", package.name, dependency.name));
            }
        }
    }
    assert!(wrong.is_empty(), "arrows in the wrong direction: {wrong:?}");
    Ok(())
}

#[test]
fn core_reaches_no_io_and_no_runtime() -> anyhow::Result<()> {
    let reached = reachable(&metadata()?, "hub-core");
    assert!(reached.contains("serde"), "core's own dependencies were not found");
    let wrong: Vec<_> = NOT_IN_CORE.iter().filter(|name| reached.contains(**name)).collect();
    assert!(wrong.is_empty(), "hub-core reaches {wrong:?}");
    Ok(())
}

/// Cargo silently drops a patch whose version no longer fits.
#[test]
fn sqlx_trusts_no_authority_of_its_own() -> anyhow::Result<()> {
    let metadata = metadata()?;
    let mut stores = metadata.packages.iter().filter(|package| package.name == "webpki-roots");
    assert!(stores.all(|package| package.source.is_none()), "the published webpki-roots is built in");
    let mut reached = reachable(&metadata, "sqlx-core");
    reached.retain(|name| name.contains("root") || name.contains("certs") || name.contains("verifier"));
    assert_eq!(reached, BTreeSet::from(["webpki-roots".to_owned()]));
    Ok(())
}

/// The names of all crates that `from` is built with, without itself and without what only its tests use.
fn reachable(metadata: &Metadata, from: &str) -> BTreeSet<String> {
    let names: BTreeMap<_, _> = metadata.packages.iter().map(|p| (&p.id, p.name.to_string())).collect();
    let nodes: BTreeMap<_, _> =
        metadata.resolve.iter().flat_map(|resolve| &resolve.nodes).map(|node| (&node.id, node)).collect();
    let mut open: Vec<_> =
        nodes.keys().copied().filter(|id| names.get(id).is_some_and(|n| n == from)).collect();
    let mut seen = BTreeSet::new();
    while let Some(id) = open.pop() {
        for dependency in nodes.get(id).map(|node| &node.deps[..]).unwrap_or_default() {
            let normal = dependency.dep_kinds.iter().any(|kind| kind.kind == DependencyKind::Normal);
            if normal && seen.insert(&dependency.pkg) {
                open.push(&dependency.pkg);
            }
        }
    }
    seen.into_iter().filter_map(|id| names.get(id).cloned()).collect()
}
