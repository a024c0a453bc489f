//! Starts that are refused: each with its code, and nothing changed.

use std::path::Path;

use hub_core::error::code;
use hub_test_servers::ClosedPort;
use serde_json::json;

use crate::support::{Http, TestNode, start_expecting_error, until};

fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_taken_is_refused() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let one = folder.path().join("1");
    let mut node = TestNode::start(&one, &[]).await?;
    node.ready(&http).await?;
    let address = node.url.trim_start_matches("http://").to_owned();
    assert_eq!(start_expecting_error(&one, &[]).await?.code, code::IDENTITY_TAKEN);
    let two = folder.path().join("2");
    assert_eq!(start_expecting_error(&two, &[("rest.listen", &address)]).await?.code, code::PORT_IN_USE);
    assert_eq!(start_expecting_error(&two, &[("raft.listen", &node.raft)]).await?.code, code::PORT_IN_USE);
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_of_another_cluster_and_another_key_are_refused() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let one = folder.path().join("1");
    let two = folder.path().join("2");
    let three = folder.path().join("3");
    let mut node = TestNode::start(&one, &[]).await?;
    node.ready(&http).await?;
    let mut other = TestNode::start(&two, &[]).await?;
    other.ready(&http).await?;
    other.stop().await;
    assert_eq!(start_expecting_error(&two, &[("raft.join", &node.raft)]).await?.code, code::OTHER_CLUSTER);
    let stranger = [
        ("raft.join", node.raft.as_str()),
        ("raft.cluster_key", "another key that is long enough for a test"),
    ];
    assert_eq!(start_expecting_error(&three, &stranger).await?.code, code::CLUSTER_KEY);
    let closed = ClosedPort::reserve()?;
    let nobody = [("raft.join", &*closed.address()?.to_string()), ("raft.join_timeout", "1s")];
    assert_eq!(start_expecting_error(&three, &nobody).await?.code, code::NOT_REACHABLE);
    node.ready(&http).await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_that_nobody_can_call_is_named_and_costs_no_data() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let mut first = TestNode::start(&folder.path().join("1"), &[]).await?;
    first.ready(&http).await?;
    let two = folder.path().join("2");
    let join = ("raft.join", &*first.raft.clone());
    let mut second = TestNode::start(&two, &[join]).await?;
    second.ready(&http).await?;
    let id = second.id();
    second.stop().await;
    let wrong =
        start_expecting_error(&two, &[join, ("rest.advertise", "http://operator:word@hub-2:8200")]).await?;
    assert_eq!(wrong.code, code::CONFIG);
    assert!(wrong.to_string().contains("rest.advertise"), "{wrong}");
    let mut second = TestNode::start(&two, &[join]).await?;
    second.ready(&http).await?;
    assert_eq!(second.id(), id, "it has become another node");
    second.stop().await;
    first.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_folder_is_no_second_node() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let one = folder.path().join("1");
    let mut first = TestNode::start(&one, &[]).await?;
    first.ready(&http).await?;
    let two = folder.path().join("2");
    let mut second = TestNode::start(&two, &[("raft.join", &first.raft)]).await?;
    second.ready(&http).await?;
    let twin = folder.path().join("twin");
    // A copy of files that are being written would be refused as damaged.
    second.stop().await;
    // SQLite deletes its WAL when the last reader closes, which can be just after the stop.
    until("a copy of the whole folder", || async { Ok(copy(&two, &twin)?) }).await?;
    second.restart().await?;
    second.ready(&http).await?;
    assert_eq!(start_expecting_error(&twin, &[("raft.join", &first.raft)]).await?.code, code::IDENTITY_TAKEN);
    second.ready(&http).await?;
    second.stop().await;
    first.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn addresses_that_are_never_called_are_refused_when_they_are_registered() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    // One node has the default setting, which allows everything but loopback. The other also allows loopback,
    // as `dev` does.
    let mut plain = TestNode::start(&folder.path().join("1"), &[("targets.allowed", "")]).await?;
    let mut open = TestNode::start(&folder.path().join("2"), &[]).await?;
    let own_rest = open.url.clone();
    let own_raft = format!("http://{}", open.raft);
    for (node, urls) in [
        (
            &plain,
            vec![
                "http://127.0.0.1:9000",
                "http://[::1]:9000",
                "http://localhost:9000",
                "http://0.0.0.0:9000",
            ],
        ),
        (&plain, vec!["http://169.254.169.254/latest", "http://[fe80::1]", "http://[::ffff:127.0.0.1]:9000"]),
        (&open, vec![own_rest.as_str(), own_raft.as_str(), "http://169.254.169.254"]),
    ] {
        node.ready(&http).await?;
        for url in urls {
            let body = json!({"name": "target", "url": url});
            let (status, answer) = http.post(&format!("{}/api/v1/services/register", node.url), body).await?;
            assert_eq!(status.as_u16(), 422, "{url}: {answer}");
            assert_eq!(answer["code"], code::URL_REFUSED.to_string(), "{url}: {answer}");
        }
    }
    let (_, services) = http.get(&format!("{}/api/v1/services", open.url)).await?;
    assert_eq!(services["items"], json!([]));
    plain.stop().await;
    open.stop().await;
    Ok(())
}
