//! The addresses under which others reach this node.

use std::time::Duration;

use super::Finding;
use crate::address::{advertised, initial_cluster, resolve};
use crate::config::{Config, HostPort};

const PART: &str = "own address";
/// How long the names may take to resolve.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Checks that the addresses that this node gives to others resolve, and that the nodes that form a cluster
/// include this one. `bootstraps`: whether it has no cluster yet.
pub(super) async fn diagnose(config: &Config, bootstraps: bool) -> Vec<Finding> {
    let addrs = match advertised(config, config.rest.listen, config.raft.listen).await {
        Ok(addrs) => addrs,
        Err(error) => return vec![Finding::failing(PART, error.code, error.detail)],
    };
    let mut findings = Vec::new();
    let raft = format!("http://{}", addrs.raft_addr);
    for (setting, url) in [("rest.advertise", &addrs.rest_url), ("raft.advertise", &raft)] {
        let Some(address) = host_of(url) else { continue };
        let resolved = tokio::time::timeout(RESOLVE_TIMEOUT, resolve(&address)).await;
        if !resolved.is_ok_and(|found| found.is_ok_and(|found| !found.is_empty())) {
            let found = format!(
                "others are told to reach this node at {address}, but this name does not resolve here"
            );
            let cure = format!("correct {setting}, or make the name known (DNS, /etc/hosts)");
            findings.push(Finding::degraded(PART, found, cure));
        }
    }
    let raft = &config.raft;
    if bootstraps && !raft.peers.is_empty() {
        let formed = initial_cluster(&raft.peers, raft.expect.into(), raft.listen, &addrs.raft_addr);
        match tokio::time::timeout(RESOLVE_TIMEOUT, formed).await {
            Ok(Err(error)) => findings.push(Finding::failing(PART, error.code, error.detail)),
            Ok(Ok(Some(_))) => {}
            Ok(Ok(None)) | Err(_) => {
                let found = format!(
                    "raft.peers resolves to fewer than {} nodes: a new node waits for the others",
                    raft.expect
                );
                let cure = "correct the names, or make them known (DNS, /etc/hosts)";
                findings.push(Finding::degraded(PART, found, cure));
            }
        }
    }
    findings
}

fn host_of(url: &str) -> Option<HostPort> {
    let url = url::Url::parse(url).ok()?;
    let host = url.host_str()?.trim_matches(['[', ']']).to_owned();
    Some(HostPort { host, port: url.port_or_known_default()? })
}
