//! Encryption between nodes and for clients: a running cluster can begin to use it, strangers stay out, and
//! new certificates need no restart.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_core::error::code;
use hub_devtools::certificates::Authority;
use hyper::StatusCode;
use message_hub_client::{Call, Client, Options};
use serde_json::json;

use crate::support::{
    Http, Receiver, TestNode, settings, start_expecting_error, stop_all, three_nodes, until,
};

/// Settings of `section` with a certificate that the authority in `folder` issues to `name`.
fn tls_settings(
    section: &str,
    mode: &str,
    folder: &Path,
    name: &str,
) -> anyhow::Result<Vec<(String, String)>> {
    let authority = Authority::open(folder)?;
    let node = authority.issue(&[name.to_owned()])?;
    let text = |path: &Path| path.to_string_lossy().into_owned();
    let mut all = vec![
        (format!("{section}.mode"), mode.to_owned()),
        (format!("{section}.cert_file"), text(&node.certificate)),
        (format!("{section}.key_file"), text(&node.key)),
    ];
    if section == "raft.tls" {
        all.push((format!("{section}.ca_file"), text(&authority.files().certificate)));
    }
    Ok(all)
}

fn borrowed(all: &[(String, String)]) -> Vec<(&str, &str)> {
    all.iter().map(|(path, value)| (path.as_str(), value.as_str())).collect()
}

/// Sends to one node after the other until `stop`, and returns the ids of the accepted messages. Only a node
/// that is down or not ready may refuse one.
async fn traffic(http: Http, urls: Vec<String>, stop: Arc<AtomicBool>) -> anyhow::Result<Vec<String>> {
    let mut ids = Vec::new();
    for (number, url) in urls.iter().cycle().enumerate() {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let body = json!({
            "sender_service": "tester", "target_service": "target", "message_type": "test.made",
            "content": {"number": number},
        });
        if let Ok((status, answer)) = http.post(&format!("{url}/api/v1/messages"), body).await {
            match status {
                StatusCode::ACCEPTED => ids.push(answer["id"].as_str().context("no id")?.to_owned()),
                StatusCode::SERVICE_UNAVAILABLE => {}
                _ => anyhow::bail!("{status}: {answer}"),
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(ids)
}

/// Waits until every node sees all of them live, with this mode.
async fn wait_for_mode(http: &Http, nodes: &[TestNode], mode: &str) -> anyhow::Result<()> {
    for node in nodes {
        until("all nodes say how they encrypt", || async {
            let (_, cluster) = http.get(&format!("{}/api/v1/cluster", node.url)).await?;
            let all = cluster["nodes"].as_array().context("no nodes")?;
            let said = all.iter().all(|one| one["live"] == true && one["tls"] == mode);
            ensure!(all.len() == 3 && said, "{cluster}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_running_cluster_takes_up_encryption_and_loses_nothing() -> anyhow::Result<()> {
        let folder = tempfile::tempdir()?;
        let http = Http::new();
        let receiver = Receiver::start().await?;
        let certificates = folder.path().join("certs");
        let mut nodes = three_nodes(folder.path(), &http).await?;
        http.register(&nodes[0].url, "target", &receiver).await?;
        wait_for_mode(&http, &nodes, "off").await?;

        let stop = Arc::new(AtomicBool::new(false));
        let urls = nodes.iter().map(|node| node.url.clone()).collect();
        let sending = tokio::task::JoinSet::from_iter([traffic(http.clone(), urls, Arc::clone(&stop))]);
        for mode in ["allow", "require"] {
            for (number, node) in nodes.iter_mut().enumerate() {
                // The name in the certificate has nothing to do with the address of the node.
                node.set(&tls_settings("raft.tls", mode, &certificates, &format!("node-{number}"))?);
                node.restart().await?;
                node.ready(&http).await?;
            }
            wait_for_mode(&http, &nodes, mode).await?;
        }
        stop.store(true, Ordering::Relaxed);
        let ids = sending.join_all().await.into_iter().collect::<anyhow::Result<Vec<_>>>()?.concat();
        ensure!(ids.len() > 20, "only {} messages were accepted", ids.len());
        for id in &ids {
            http.wait_delivered(&nodes[0].url, id).await?;
        }

        assert_untrusted_peers_rejected(folder.path(), &nodes[0].raft).await?;
        refused_node_advises_no_recovery(folder.path(), &http, &mut nodes[0]).await?;
        stop_all(&mut nodes).await;
        Ok(())
    }
}

/// A member that comes back with a certificate that the others refuse does not take them for gone.
async fn refused_node_advises_no_recovery(
    folder: &Path,
    http: &Http,
    node: &mut TestNode,
) -> anyhow::Result<()> {
    node.set(&tls_settings("raft.tls", "require", &folder.join("other"), "member")?);
    node.restart().await?;
    until("the certificates are blamed", || async {
        let checks = http.get(&format!("{}/readyz?verbose", node.url)).await?.1.to_string();
        ensure!(
            checks.contains("runs, but the peer's certificate") && !checks.contains("recover"),
            "{checks}"
        );
        Ok(())
    })
    .await
}

/// Neither a node without encryption nor one with a certificate of another authority can join at `raft`, and
/// both are told why.
async fn assert_untrusted_peers_rejected(folder: &Path, raft: &str) -> anyhow::Result<()> {
    let join = settings(&[("raft.join", raft), ("raft.join_timeout", "3s")]);
    let error = start_expecting_error(&folder.join("plain"), &borrowed(&join)).await?;
    assert!(
        error.code == code::NOT_REACHABLE && error.detail.contains("only encrypted connections"),
        "{error}"
    );
    for mode in ["allow", "require"] {
        let other = tls_settings("raft.tls", mode, &folder.join("other"), "stranger")?;
        let error =
            start_expecting_error(&folder.join(mode), &borrowed(&[join.clone(), other].concat())).await?;
        assert_eq!(error.code, code::NOT_REACHABLE, "{error}");
        assert!(error.detail.contains("was not issued by an authority that this node trusts"), "{error}");
    }
    Ok(())
}

/// Reads a path of the node at `url`, trusting the authority in `folder`.
async fn read(url: &str, folder: &Path, path: &str) -> anyhow::Result<String> {
    let authorities = Some(std::fs::read(Authority::open(folder)?.files().certificate)?);
    let urls = vec![url.parse()?];
    let timeout = Duration::from_secs(10);
    let client: Client = Options { urls, token: None, timeout, authorities }.build()?;
    Ok(String::from_utf8(client.send(Call::get(path)).await?.body.to_vec())?)
}

/// Asks a node whether it is alive.
async fn check_alive(url: &str, folder: &Path) -> anyhow::Result<()> {
    read(url, folder, "/livez").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_may_speak_both_or_must_encrypt() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let certificates = folder.path().join("certs");
    let both = tls_settings("rest.tls", "allow", &certificates, "127.0.0.1")?;
    let mut node = TestNode::start(&folder.path().join("1"), &borrowed(&both)).await?;
    node.ready(&http).await?;
    assert!(node.url.starts_with("http://"));
    check_alive(&node.url, &certificates).await?;
    check_alive(&node.url.replace("http://", "https://"), &certificates).await?;
    node.stop().await;

    let only = tls_settings("rest.tls", "require", &certificates, "127.0.0.1")?;
    let mut node = TestNode::start(&folder.path().join("2"), &borrowed(&only)).await?;
    assert!(node.url.starts_with("https://"), "{}", node.url);
    check_alive(&node.url, &certificates).await?;
    let (status, answer) = http.get(&node.url.replace("https://", "http://")).await?;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(answer["detail"].as_str().is_some_and(|detail| detail.contains("https://")), "{answer}");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_certificate_is_used_without_a_restart() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let old = folder.path().join("old");
    let new = folder.path().join("new");
    let settings = tls_settings("rest.tls", "require", &old, "127.0.0.1")?;
    let mut node = TestNode::start(&folder.path().join("1"), &borrowed(&settings)).await?;
    check_alive(&node.url, &old).await?;
    assert!(check_alive(&node.url, &new).await.is_err(), "the new certificate is used already");
    let renewed = Authority::open(&new)?.issue(&["127.0.0.1".to_owned()])?;
    let file =
        |setting| settings.iter().find(|(name, _)| name == setting).map(|(_, path)| path).context("no file");
    std::fs::copy(renewed.certificate, file("rest.tls.cert_file")?)?;
    until("the missing key is shown", || async {
        let overview = read(&node.url, &old, "/api/v1/overview").await?;
        ensure!(overview.contains("the key does not belong to the certificate"), "{overview}");
        Ok(())
    })
    .await?;
    std::fs::copy(renewed.key, file("rest.tls.key_file")?)?;
    until("the new certificate", || check_alive(&node.url, &new)).await?;
    assert!(check_alive(&node.url, &old).await.is_err(), "the old certificate is still used");
    node.stop().await;
    Ok(())
}
