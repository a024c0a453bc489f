//! Measures from outside what a node uses, so that it works for a frozen node, too.

use std::fs;
use std::path::Path;

use crate::history::Usage;
use crate::node::Endpoints;

/// What the node with this data folder uses now; `None` while it is down.
pub fn measure(data: &Path) -> Option<Usage> {
    let endpoints: Endpoints = serde_json::from_slice(&fs::read(data.join("endpoints.json")).ok()?).ok()?;
    let process = Path::new("/proc").join(endpoints.pid.to_string());

    let status = fs::read_to_string(process.join("status")).ok()?;
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    let memory = kibibytes.trim().parse::<u64>().ok()? << 10;
    let files = fs::read_dir(process.join("fd")).ok()?.count() as u64;

    Some(Usage { memory, files, disk: size_of(data) })
}

/// Files that vanish meanwhile count as empty.
fn size_of(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| {
        let metadata = entry.metadata().ok()?;
        Some(if metadata.is_dir() { size_of(&entry.path()) } else { metadata.len() })
    };
    entries.filter_map(size).sum()
}
