//! Disks of a chosen size for the nodes of a test.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::cluster::Cluster;
use crate::node::MIN_FREE_PERCENT;
use crate::test_dir::TestDir;

/// Starts a cluster in which each node has a volume of its own, and the default limit on free space.
///
/// # Errors
/// A volume cannot be mounted, or the cluster does not form.
pub async fn start_cluster(
    dir: &TestDir,
    nodes: usize,
    megabytes: usize,
    settings: &[&str],
) -> anyhow::Result<(Vec<Volume>, Cluster)> {
    let mount = |number| Volume::mount(&dir.path().join(format!("node-{number}")).join("disk"), megabytes);
    let volumes = (1..=nodes).map(mount).collect::<Result<_, _>>()?;

    // No shim: it keeps a copy of everything that is written.
    let environment = [(MIN_FREE_PERCENT, "5".to_owned()), ("LD_PRELOAD", String::new())];
    Ok((volumes, Cluster::start_with(dir, nodes, settings, &environment).await?))
}

/// A file system in memory. Dropping this unmounts it.
#[derive(Debug)]
pub struct Volume(PathBuf);

impl Volume {
    fn mount(at: &Path, megabytes: usize) -> anyhow::Result<Self> {
        std::fs::create_dir_all(at)?;
        let size = format!("size={megabytes}m,mode=0777");
        as_root(&["mount", "-t", "tmpfs", "-o", &size, "message-hub"], at)?;
        Ok(Self(at.to_owned()))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let gone = as_root(&["umount", "--lazy"], &self.0);
        assert!(gone.is_ok() || std::thread::panicking(), "{} stays mounted: {gone:?}", self.0.display());
    }
}

fn as_root(words: &[&str], path: &Path) -> anyhow::Result<()> {
    let sudo: &[&str] = if rustix::process::geteuid().is_root() { &[] } else { &["sudo", "-n"] };
    let mut words = sudo.iter().chain(words);
    let output = Command::new(words.next().context("a program")?).args(words).arg(path).output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
