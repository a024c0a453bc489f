//! Much more passes through a volume than it can hold: files shrink again, so that nothing is refused.

use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, stream};
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::support::{TARGETS, delivered, incompressible_text, receiver};
use hub_chaos_tests::{scenario, sizes, volume};

/// Bytes of a message.
const MESSAGE_SIZE: usize = 900_000;
/// Messages that are sent in parallel.
const SENDERS: usize = 4;
/// How long each sender pauses before a message. At this rate, the volume has room for what arrives in half a
/// minute.
const PACE: Duration = Duration::from_millis(500);

mod extended {
    use super::*;

    #[test]
    fn more_than_a_volume_holds_passes_through_it() -> anyhow::Result<()> {
        scenario::run_concurrently("small-volume", async |folder| {
            let (megabytes, count) = sizes::current().volume;
            anyhow::ensure!(count * MESSAGE_SIZE > megabytes << 20, "the volume could hold all messages");
            let (_volumes, mut cluster) =
                volume::start_cluster(folder, 1, megabytes, &["messages.retention=3s"]).await?;
            let receiver = receiver(&cluster, Duration::ZERO).await?;
            let ledger = Ledger::default();
            let url = cluster.urls()?.remove(0);
            let content = &incompressible_text(MESSAGE_SIZE);
            let sends = stream::iter(0..count).map(|number| {
                let client = &cluster.client;
                let url = &url;
                let ledger = &ledger;
                async move {
                    tokio::time::sleep(PACE).await;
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
}
