//! The folder for the nodes' data: a temporary one that is removed with the cluster, or a permanent one.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use tempfile::TempDir;

use super::Error;

/// The file that keeps the nodes' ports.
const PORTS_FILE: &str = "ports.json";

/// The folder for the nodes' data.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    /// Removed when this is dropped.
    temporary: Option<TempDir>,
}

impl Folder {
    /// Creates the folder, or opens that of an earlier cluster with at most `nodes` nodes.
    pub(super) fn open(wanted: Option<&Path>, nodes: usize) -> Result<Self, Error> {
        let Some(path) = wanted else {
            let temporary = tempfile::Builder::new()
                .prefix("message-hub-")
                .tempdir()
                .map_err(Error::folder(std::env::temp_dir()))?;
            return Ok(Self { path: temporary.path().to_owned(), temporary: Some(temporary) });
        };
        fs::create_dir_all(path).map_err(Error::folder(path))?;
        // The nodes run in their own folders: a relative path would mean another folder there.
        let path = path.canonicalize().map_err(Error::folder(path))?;
        let folder = Self { path, temporary: None };
        let found = (1..=99).rev().find(|number| folder.node(*number).exists()).unwrap_or(0);
        if found > nodes {
            return Err(Error::Nodes { path: folder.path, found });
        }
        Ok(folder)
    }

    /// The whole folder.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether it is removed with the cluster.
    pub(super) const fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// The data folder of a node, counted from 1.
    pub(super) fn node(&self, number: usize) -> PathBuf {
        self.path.join(format!("node-{number}"))
    }

    /// The id of a node, if its cluster has admitted it. The id is the index of the log entry that admitted
    /// the node, so ids have gaps.
    pub(super) fn id(&self, number: usize) -> Option<u64> {
        #[derive(Deserialize)]
        struct Identity {
            node: Option<u64>,
        }
        let text = fs::read(self.node(number).join("identity.json")).ok()?;
        serde_json::from_slice::<Identity>(&text).ok()?.node
    }

    /// The log of the node with this id.
    pub(super) fn log(&self, id: u64) -> PathBuf {
        self.path.join(format!("node-{id}.log"))
    }

    /// The log of a node that has no id yet.
    pub(super) fn first_log(&self, number: usize) -> PathBuf {
        self.path.join(format!("starting-{number}.log"))
    }

    /// The last ports of each node: one for REST, one for other nodes. Empty if the nodes never listened.
    pub(super) fn ports(&self) -> Vec<(u16, u16)> {
        let kept = fs::read(self.path.join(PORTS_FILE)).ok();
        kept.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
    }

    /// Saves the nodes' ports for the next start.
    pub(super) fn save_ports(&self, ports: &[(u16, u16)]) -> Result<(), Error> {
        let path = self.path.join(PORTS_FILE);
        let text = serde_json::to_vec(ports).map_err(std::io::Error::from).map_err(Error::folder(&path))?;
        // Written atomically: without this file, the nodes count as never having listened.
        let fresh = path.with_extension("new");
        fs::write(&fresh, text).and_then(|()| fs::rename(&fresh, &path)).map_err(Error::folder(&path))
    }

    /// Removes the folder if it is temporary.
    pub(super) fn close(self) -> Result<(), Error> {
        match self.temporary {
            Some(temporary) => temporary.close().map_err(Error::folder(self.path)),
            None => Ok(()),
        }
    }
}

/// The last lines of a file.
pub(super) fn tail(path: &Path, lines: usize) -> String {
    let text = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let all: Vec<&str> = text.lines().collect();
    all.iter()
        .skip(all.len().saturating_sub(lines))
        .map(|line| format!("  {line}"))
        .collect::<Vec<_>>()
        .join("\n")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_folder_that_cannot_be_used_is_named_with_its_code() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        let wanted = file.join("below");
        let error = Folder::open(Some(&wanted), 3).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("HUB-2013: the data folder cannot be used: {}", wanted.display())
        );
        let denied = Error::folder(&wanted)(std::io::ErrorKind::PermissionDenied.into());
        assert!(denied.to_string().starts_with("HUB-2015: "), "{denied}");
    }

    #[test]
    fn a_node_has_the_id_that_its_cluster_gave_it() {
        let folder = Folder::open(None, 3).unwrap();
        fs::create_dir(folder.node(2)).unwrap();
        for (node, id) in [("null", None), ("6", Some(6))] {
            let identity = format!(r#"{{"version":1,"node":{node}}}"#);
            fs::write(folder.node(2).join("identity.json"), identity).unwrap();
            assert_eq!(folder.id(2), id);
        }
        assert_eq!(folder.id(1), None, "it has never started");
    }

    #[test]
    fn a_larger_cluster_is_not_cut() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("node-5")).unwrap();
        let error = Folder::open(Some(dir.path()), 3).unwrap_err();
        assert!(error.to_string().contains("--nodes 5"), "{error}");
        assert!(Folder::open(Some(dir.path()), 5).is_ok());
    }

    #[test]
    fn a_temporary_folder_goes() {
        let folder = Folder::open(None, 1).unwrap();
        let path = folder.path().to_owned();
        assert!(path.exists() && folder.is_temporary());
        folder.close().unwrap();
        assert!(!path.exists());
    }
}
