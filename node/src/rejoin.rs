//! `--rejoin`: a node whose data its cluster can no longer use comes back as a new member. Its old folder is
//! set aside only once a leader of the same cluster, or of the one that has replaced it, has admitted the
//! successor; until then it is not touched.

use hub_core::error::{Code, code};
use hub_core::port::Clock;
use hub_node_workers::clock::HubClock;
use tracing::info;

use crate::address;
use crate::admission::Admission;
use crate::auth;
use crate::bootstrap::{JoinError, PeerState, RETRY_BACKOFF};
use crate::cleanup::Cleanup;
use crate::config::Config;
use crate::context::NodeContext;
use crate::data_folder::{Successor, first_entry};
use crate::error::CodedError;
use crate::identity::Identity;
use crate::settings::Settings;
use crate::startup_server::StartupServer;
use crate::store_kind::StoreKind;

/// Whether a node that ended for this reason can only continue as a new one. No other reason justifies giving
/// up its data.
#[must_use]
pub const fn is_needed(code: Code) -> bool {
    matches!(code, code::DAMAGED | code::REMOVED | code::OTHER_STORE | code::CLUSTER_REPLACED)
}

/// With `--rejoin`, a node with an empty folder joins the named cluster and never founds one.
///
/// # Errors
/// The folder is empty, and no node to join is named.
pub fn check(config: &Config) -> Result<(), CodedError> {
    // A folder that cannot be read is reported when the node opens it.
    let empty = first_entry(&config.node.data).is_ok_and(|found| found.is_none());
    if empty && config.raft.join.is_empty() && config.raft.expect < 2 {
        let detail = "name a running node with --join, or leave out --rejoin to found a new cluster: \
                      the data folder is empty, and `--rejoin` founds none";
        return Err(CodedError::new(code::NOT_REACHABLE, detail));
    }
    Ok(())
}

/// Asks the cluster to admit a successor, and hands the folder over to it. `cause` is why the node
/// has ended.
///
/// # Errors
/// No node of the cluster admitted it: the folder is unchanged.
pub async fn run(settings: Settings, cause: Code) -> Result<(), CodedError> {
    let context = NodeContext::new(settings, HubClock::default())?;
    let outcome = context.unless_failed(Box::pin(take_over(&context, cause))).await;
    // The node that starts next in this process needs the same ports.
    Cleanup::default().run(&context).await;
    outcome
}

async fn take_over(context: &NodeContext, cause: Code) -> Result<(), CodedError> {
    let config = &context.config;
    let fresh = Identity::joiner(context.random(), StoreKind::from_config(config));
    let successor = Successor::open(&config.node.data, fresh)?;
    let admission = Admission::new(context, auth::cluster_key(context)?);
    let listeners = address::bind(config).await?;
    let (startup, _left) = StartupServer::open(context, &listeners)?;
    let request = admission.new_member_request(successor.identity(), &listeners.advertised);
    let named = admission.configured_peers(&request);
    if named.is_empty() {
        let detail = "name a running node with --join: this one can only come back as a new node of its cluster; \
                      if no other node is left, `message-hub cluster recover` continues with the data here";
        return Err(CodedError::new(code::NOT_REACHABLE, detail));
    }
    let deadline = context.clock.instant() + config.raft.join_timeout;
    loop {
        let mut last = format!("no node of its cluster answers at {}", named.join(", "));
        for peer in &admission.resolve_peers(&request).await {
            let (PeerState::Member(cluster, _), _) = admission.client().probe(peer).await else { continue };
            let is_replaced = cause == code::CLUSTER_REPLACED;
            if is_replaced && successor.belongs_to(cluster) {
                last = format!("{peer} belongs to the cluster that was replaced");
                continue;
            }
            if !is_replaced && !successor.belongs_to(cluster) {
                let detail = format!("{peer} belongs to another cluster than the data in this folder");
                return Err(CodedError::new(code::OTHER_CLUSTER, detail));
            }
            match admission.client().join(peer, &request).await {
                Ok(joined) => {
                    let admitted =
                        successor.identity().admitted(joined.cluster, joined.node, joined.generation);
                    let aside = successor.take_over(&admitted, context.clock.wall())?;
                    let aside = aside.map(|path| path.display().to_string());
                    info!(node = joined.node.0, aside, "the cluster has admitted this node as a new one");
                    return Ok(());
                }
                Err(JoinError::Rejected(error)) => return Err(error),
                Err(JoinError::Conflict(error)) => last = error.detail,
                Err(JoinError::Unavailable(reason)) => last = format!("{peer}: {reason}"),
            }
        }
        startup.report_waiting(&format!("waiting to be admitted as a new node: {last}"));
        if context.clock.instant() >= deadline {
            let detail = format!("the folder is unchanged, since nobody admitted its successor: {last}");
            return Err(CodedError::new(code::NOT_REACHABLE, detail));
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;
    use crate::config::{Inputs, ServeFlags, load};

    /// The error for a node that no cluster admits as a new one.
    async fn refused(join: &[String]) -> String {
        let folder = tempfile::tempdir().unwrap();
        let empty = tempfile::NamedTempFile::new().unwrap();
        let set = [
            "rest.listen=127.0.0.1:0",
            "raft.listen=127.0.0.1:0",
            "raft.join_timeout=100ms",
            "raft.cluster_key=a cluster key that is long enough for a test",
        ];
        let flags = ServeFlags {
            data: Some(folder.path().to_owned()),
            join: join.to_vec(),
            set: set.map(str::to_owned).to_vec(),
            ..ServeFlags::default()
        };
        let inputs =
            Inputs { file: Some(empty.path().into()), flags: flags.overrides(), ..Inputs::default() };
        let settings = Settings::new(load(&inputs).unwrap().config).unwrap();
        let error = run(settings, code::REMOVED).await.unwrap_err();
        assert_eq!(error.code, code::NOT_REACHABLE, "{error}");
        error.detail
    }

    #[tokio::test]
    async fn who_names_no_node_is_told_to_name_one() {
        let detail = refused(&[]).await;
        assert!(detail.starts_with("name a running node with --join"), "{detail}");
    }

    #[tokio::test]
    async fn the_nodes_that_do_not_answer_are_named() {
        // Bound, but not listening: nobody can connect.
        let stopped = [(); 2].map(|()| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            socket
        });
        let join = stopped.each_ref().map(|socket| socket.local_addr().unwrap().to_string());
        let detail = refused(&join).await;
        assert!(detail.contains(&format!("answers at {}", join.join(", "))), "{detail}");
    }
}
