//! What a node needs on this machine: a data folder, free disk space, two ports, and enough open files.

use std::net::SocketAddr;
use std::path::Path;

use hub_core::error::code;
use hub_core::id::NodeId;

use super::Finding;
use crate::address;
use crate::config::Config;
use crate::data_folder::{DataFolder, check_creatable, owner};
use crate::error::CodedError;
use crate::open_files::shortage;
use crate::port_owner::is_a_node;
use crate::recover::first_start;
use crate::store_kind::StoreKind;
use crate::telemetry::disk_space;

const FOLDER: &str = "data folder";
const PORTS: &str = "ports";

/// Checks all of them for this configuration. Returns the findings, and whether the node has yet to find a
/// cluster. The ports of a running node are not checked.
pub(super) fn diagnose(config: &Config) -> (Vec<Finding>, bool) {
    let path = &config.node.data;
    let (state, place) = if path.exists() {
        (inspect_folder(config), path.clone())
    } else {
        match check_creatable(path) {
            Ok(above) => (Ok(FolderState::Missing), above),
            Err(error) => (Err(error), path.clone()),
        }
    };
    let mut findings = vec![match &state {
        Ok(state) => Finding::ok(FOLDER, state.describe(path)),
        Err(error) => Finding::from_error(FOLDER, error),
    }];
    findings.extend(check_ownership(path));
    findings.extend(check_disk_space(config, &place));
    if !matches!(state, Ok(FolderState::Running(_))) {
        findings.extend(check_ports(config));
    }
    findings.extend(check_open_files(config));
    (findings, matches!(state, Ok(FolderState::Missing | FolderState::Fresh)))
}

/// The state of a data folder when a node is about to start.
enum FolderState {
    Missing,
    /// It has no node yet.
    Fresh,
    Stopped(NodeId),
    /// In use, and by which process.
    Running(String),
}

impl FolderState {
    fn describe(&self, path: &Path) -> String {
        let path = path.display();
        match self {
            Self::Missing => format!("{path} will be created by the first start"),
            Self::Fresh => format!("{path} holds no node yet"),
            Self::Stopped(node) => format!("{path} holds node {node}, which is not running"),
            Self::Running(found) => found.clone(),
        }
    }
}

fn inspect_folder(config: &Config) -> Result<FolderState, CodedError> {
    let folder = match DataFolder::open(&config.node.data) {
        // A running node is fine.
        Err(error) if error.code == code::IDENTITY_TAKEN => return Ok(FolderState::Running(error.detail)),
        folder => folder?,
    };
    first_start::ensure_not_interrupted(&folder)?;
    folder.check_store(StoreKind::from_config(config))?;
    Ok(folder.identity().and_then(|identity| identity.node).map_or(FolderState::Fresh, FolderState::Stopped))
}

/// A line if the node could not open its files, or if only the node's own user can find out.
fn check_ownership(path: &Path) -> Option<Finding> {
    let user = owner::node_user(path).ok()?;
    if let Ok(Some((file, other))) = owner::find_inaccessible(user, path) {
        let found = format!(
            "{} belongs to user {other}: a node that runs as user {user} cannot open it",
            file.display()
        );
        let cure = Some(format!("give it back: chown -R {user} {}", path.display()));
        return Some(Finding { cure, ..Finding::failing(FOLDER, code::NOT_WRITABLE, found) });
    }
    let is_other = user != rustix::process::geteuid().as_raw();
    is_other.then(|| {
        let found = format!("it belongs to user {user}, and root may read files that the node may not");
        Finding::degraded(FOLDER, found, format!("run as that user: sudo -u '#{user}' message-hub doctor …"))
    })
}

/// A line if the disk is too full for new messages.
fn check_disk_space(config: &Config, path: &Path) -> Option<Finding> {
    let (free, size) = disk_space(path).ok()?;
    let min_free = config.messages.disk_limit().required_free(size);
    if StoreKind::from_config(config) != StoreKind::Embedded || free >= min_free {
        return None;
    }
    let found = format!(
        "{} MiB are free on its disk: below {} MiB a node takes no messages",
        free >> 20,
        min_free >> 20
    );
    let cure = "free some space, or lower messages.min_free_disk and messages.min_free_percent";
    Some(Finding::degraded("disk", found, cure))
}

/// A line for each taken port, or one if both are free.
fn check_ports(config: &Config) -> Vec<Finding> {
    let configured = [("rest.listen", config.rest.listen), ("raft.listen", config.raft.listen)];
    let refused: Vec<_> =
        configured.iter().filter_map(|(setting, address)| check_port(setting, *address)).collect();
    if refused.is_empty() {
        let [(_, rest), (_, raft)] = configured;
        return vec![Finding::ok(PORTS, format!("{rest} and {raft} are free"))];
    }
    refused
}

/// A line if the port is taken. If a node has it, that node uses another data folder: perhaps the one to
/// examine.
fn check_port(setting: &str, address: SocketAddr) -> Option<Finding> {
    let taken = address::check_bindable(setting, address).err()?;
    if !is_a_node(address) {
        return Some(Finding::failing(PORTS, taken.code, taken.detail));
    }
    let cure =
        "to examine that node, name its data folder with --data; to start another one, choose another port";
    Some(Finding::degraded(PORTS, taken.detail, cure))
}

/// A line if the system allows fewer open files than the node may need.
fn check_open_files(config: &Config) -> Option<Finding> {
    let (most, needed) = shortage(config)?;
    let found = format!("the system allows {most} open files, and a busy node may need {needed}");
    let cure = "allow more (`LimitNOFILE=` of systemd, `ulimit -n`), or lower rest.max_connections";
    Some(Finding::degraded("open files", found, cure))
}
