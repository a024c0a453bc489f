//! Much more passes through a volume than it can hold: files shrink again, so that nothing is refused.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, stream};
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::node::MIN_FREE_PERCENT;
use hub_chaos_tests::{scenario, sizes};

use crate::support::{TARGETS, delivered, receiver};

/// Bytes of a message.
const MESSAGE_SIZE: usize = 900_000;
/// Messages that are sent in parallel.
const SENDERS: usize = 4;
/// How long each sender pauses before a message. At this rate, the volume has room for what arrives in half a minute.
const PACE: Duration = Duration::from_millis(500);

/// A file system in memory. Dropping this unmounts it.
struct Volume(PathBuf);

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

#[test]
fn more_than_a_volume_holds_passes_through_it() -> anyhow::Result<()> {
    scenario::run_concurrently("small-volume", async |folder| {
        let (megabytes, count) = sizes::current().volume;
        anyhow::ensure!(count * MESSAGE_SIZE > megabytes << 20, "the volume could hold all messages");
        let _volume = Volume::mount(&folder.path().join("node-1").join("disk"), megabytes)?;
        let settings = ["messages.retention=3s"];
        // The default limit, and no shim: the shim keeps a copy of everything that is written.
        let environment = [(MIN_FREE_PERCENT, "5".to_owned()), ("LD_PRELOAD", String::new())];
        let mut cluster = Cluster::start_with(folder, 1, &settings, &environment).await?;
        let receiver = receiver(&cluster, Duration::ZERO).await?;
        let ledger = Ledger::default();
        let url = cluster.urls()?.remove(0);
        let sends = stream::iter(0..count).map(|number| {
            let client = &cluster.client;
            let url = &url;
            let ledger = &ledger;
            async move {
                tokio::time::sleep(PACE).await;
                let content = format!("{number:09}").repeat(MESSAGE_SIZE / 9);
                let target = TARGETS[0];
                let body = format!(
                    r#"{{"target_service":"{target}","message_type":"chaos.large","content":"{content}"}}"#
                );
                let response = client.post_text(&format!("{url}/api/v1/messages"), body).await?.success();
                ledger.set_expectation(
                    response.with_context(|| format!("message {number}"))?.text("id")?,
                    Expectation::Arrives,
                );
                anyhow::Ok(())
            }
        });
        let mut sends = sends.buffer_unordered(SENDERS);
        while let Some(sent) = sends.next().await {
            sent?;
        }
        drop(sends);
        delivered(&ledger, &receiver).await?;
        cluster.nodes.first_mut().context("a node")?.stop().await
    })
}
