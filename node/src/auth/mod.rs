//! Keys that authenticate callers and other nodes.

pub(crate) mod identity_provider;
mod issuers;
pub(crate) mod key_sets;
pub(crate) mod sso;

use std::path::Path;
use std::sync::Arc;

use hub_api::auth::{ClaimNames, Requirements, Verifier};
use hub_core::error::{chain, code};
use hub_core::port::{Check, CheckStatus};
use hub_node_workers::control_copy::CopyKey;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::ClusterKey;
use tracing::{info, warn};

use self::key_sets::KeySource;
use crate::config::{Auth, Config, Secret};
use crate::context::NodeContext;
use crate::error::CodedError;

const KEYS_TASK: TaskKind =
    TaskKind { name: "key_sets", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Drop };

/// `None` if calls need no token. An identity provider's key sets are read again when they change.
///
/// # Errors
/// There is no key (`HUB-2002`), or one that cannot be used.
pub(crate) async fn start_verifier(
    context: &NodeContext,
    folder: &Path,
) -> Result<Option<Arc<Verifier>>, CodedError> {
    let auth = &context.config.auth;
    if !auth.enabled {
        warn!("calls need no token: anyone who can reach this node may do everything");
        return Ok(None);
    }

    let mut source = KeySource::main(&context.config).saved_in(folder);
    let keys = match source.fetch().await {
        Err(error) if error.code == code::NO_KEY && source.has_keys() => {
            warn!(error = %chain(&error), "starting without the current keys of the identity provider");
            source.keys()?
        }
        fetched => fetched?,
    };
    let requirements = Requirements {
        audience: auth.audience.clone(),
        issuer: auth.issuer.clone(),
        claims: claim_names(auth),
    };
    let verifier = Arc::new(Verifier::new(keys, requirements));
    set_session_secrets(context, &verifier);
    issuers::follow_settings(context, &verifier, folder);

    if auth.has_provider() {
        let verifier = Arc::clone(&verifier);
        context.tasks.spawn_restarting(KEYS_TASK, move |_| {
            let (source, verifier) = (source.clone(), Arc::clone(&verifier));
            async move {
                source.watch(move |keys| verifier.set_keys(keys)).await;
                Ok(())
            }
        });
    }
    Ok(Some(verifier))
}

/// The node stays ready: it serves all other tokens, and its peers may lack the keys, too.
pub(crate) fn keys_check(verifier: &Verifier) -> Option<Check> {
    let providers = verifier.providers_without_keys();
    (!providers.is_empty()).then(|| Check {
        name: "token_keys",
        status: CheckStatus::Degraded,
        detail: format!(
            "this node has no keys of {}, so their tokens get 503: `message-hub doctor` says why",
            providers.join(", ")
        ),
    })
}

/// Sessions outlast each step of a change of these keys. A node with none of them is alone, and its sessions
/// end with it.
fn set_session_secrets(context: &NodeContext, verifier: &Verifier) {
    let mut own = [0; 32];
    context.ids.fill_secret(&mut own);

    let secrets = shared_secrets(&context.config).chain([own.as_slice()]);
    verifier.set_session_secrets(&secrets.collect::<Vec<_>>());
}

/// The secrets that all nodes have, also while they are being changed. The current one comes first.
fn shared_secrets(config: &Config) -> impl Iterator<Item = &[u8]> {
    let Config { auth, raft, .. } = config;
    let shared = [&auth.secret_key, &raft.cluster_key, &auth.other_secret_key, &raft.other_cluster_key];
    shared.into_iter().flatten().flat_map(Secret::keys).map(str::as_bytes)
}

/// The keys that may decrypt the copy of the control state in a database. The first one encrypts it.
///
/// # Errors
/// The cryptographic library fails.
pub(crate) fn copy_keys(config: &Config) -> Result<Vec<CopyKey>, CodedError> {
    let keys: Result<_, _> = shared_secrets(config).map(CopyKey::new).collect();
    keys.map_err(|_| CodedError::new(code::INTERNAL, "no key can be derived from SECRET_KEY"))
}

/// Checks that there is a key for tokens, if they are needed.
///
/// # Errors
/// There is none (`HUB-2002`).
pub(crate) fn check_token_key(config: &Config) -> Result<(), CodedError> {
    let auth = &config.auth;
    if !auth.enabled || auth.secret_key.is_some() || auth.has_provider() || !auth.issuers.0.is_empty() {
        return Ok(());
    }
    let detail =
        "there is no key to check tokens with: set SECRET_KEY, JWKS_FILE or JWKS_URL, or use --no-auth";
    Err(CodedError::new(code::NO_KEY, detail))
}

/// The claims of provider tokens that say who calls.
fn claim_names(auth: &Auth) -> ClaimNames {
    ClaimNames {
        scopes: auth.scope_claims.clone(),
        service: auth.service_claim.clone(),
        services: auth.services.iter().map(|mapping| (mapping.id.clone(), mapping.service.clone())).collect(),
        trust_email: auth.trust_email,
    }
}

/// The key with which nodes authenticate each other, as configured: `CLUSTER_KEY`, or derived from
/// `SECRET_KEY`. While it is being changed, `OTHER_CLUSTER_KEY` is either kind: another `CLUSTER_KEY`, or the
/// `SECRET_KEY` that the other one is derived from.
#[must_use]
pub(crate) fn configured_key(config: &Config) -> Option<ClusterKey> {
    // The last form is the text as written, the only one that earlier versions know.
    let key = |secret: &Option<Secret>, make: fn(&[u8]) -> ClusterKey| {
        let forms = secret.as_ref()?.keys();
        let mut forms = forms.into_iter().map(|form| make(form.as_bytes())).rev();
        let written = forms.next()?;
        Some(forms.fold(written, ClusterKey::trimmed))
    };
    let other = &config.raft.other_cluster_key;
    let secrets = [&config.auth.secret_key, &config.auth.other_secret_key];
    let is_other = |secret: &Secret| other.as_ref().is_some_and(|other| other.expose() == secret.expose());
    let derived = secrets.map(|secret| key(secret, ClusterKey::derived));
    let (own, derived_others) = match key(&config.raft.cluster_key, ClusterKey::new) {
        // Nodes that still have a derived key may be changing their `SECRET_KEY`, too.
        Some(own) if secrets.into_iter().flatten().any(is_other) => (own, derived),
        Some(own) => (own, [None, None]),
        None => {
            let [own, other_derived] = derived;
            (own?, [other_derived, None])
        }
    };
    let others = [key(other, ClusterKey::new), key(other, ClusterKey::derived)];
    Some(others.into_iter().chain(derived_others).flatten().fold(own, ClusterKey::also_accepting))
}

/// [`configured_key`], which only a node that is alone may lack.
///
/// # Errors
/// There is none, and the node is to join or form a cluster.
pub(crate) fn required_key(config: &Config) -> Result<Option<ClusterKey>, CodedError> {
    let key = configured_key(config);
    if key.is_none() && (config.raft.expect > 0 || !config.raft.join.is_empty()) {
        let detail = "nodes need a key to trust each other: set CLUSTER_KEY or SECRET_KEY";
        return Err(CodedError::new(code::NO_KEY, detail));
    }
    Ok(key)
}

/// [`required_key`], or a random one for a node that is alone: no other can join it.
///
/// # Errors
/// As [`required_key`].
pub(crate) fn cluster_key(context: &NodeContext) -> Result<ClusterKey, CodedError> {
    if let Some(key) = required_key(&context.config)? {
        return Ok(key);
    }
    info!("there is neither CLUSTER_KEY nor SECRET_KEY: no other node can join this one");
    let mut key = [0; 32];
    context.ids.fill_secret(&mut key);
    Ok(ClusterKey::new(&key))
}

#[cfg(test)]
mod tests {
    use hub_core::id::NodeId;
    use hub_node_workers::clock::HubClock;
    use tokio::net::TcpListener;

    use super::*;
    use crate::admission::Admission;
    use crate::bootstrap::PeerState;
    use crate::config::{Inputs, load};
    use crate::settings::Settings;

    const SECRET: &str = "a secret key that is long enough for a test";
    const NEWER: &str = "a newer secret that is long enough for a test";
    const KEY: &str = "a cluster key that is long enough for a test";

    fn node(settings: &[(&str, &str)]) -> (NodeContext, Admission) {
        let empty = tempfile::NamedTempFile::new().unwrap();
        let env = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let loaded = load(&Inputs { file: Some(empty.path().into()), env, ..Inputs::default() }).unwrap();
        let context = NodeContext::new(Settings::new(loaded.config).unwrap(), HubClock::default()).unwrap();
        let admission = Admission::new(&context, cluster_key(&context).unwrap());
        (context, admission)
    }

    /// Whether a node with the settings `called` accepts one with the settings `caller`.
    async fn accepts(called: &[(&str, &str)], caller: &[(&str, &str)]) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (called, server_admission) = node(called);
        let (caller, client_admission) = node(caller);
        let transport = server_admission.start_transport(listener, NodeId(1), (1, 1), &address);
        let (seen, _) = client_admission.client().probe(&address).await;
        transport.shutdown().await;
        called.tasks.abort();
        caller.tasks.abort();
        matches!(seen, PeerState::Member(1, NodeId(1)))
    }

    #[tokio::test]
    async fn a_running_cluster_gets_its_first_cluster_key() {
        let rounds = [
            &[("SECRET_KEY", SECRET)][..],
            &[("SECRET_KEY", SECRET), ("OTHER_CLUSTER_KEY", KEY)],
            &[("SECRET_KEY", SECRET), ("CLUSTER_KEY", KEY), ("OTHER_CLUSTER_KEY", SECRET)],
            &[("SECRET_KEY", SECRET), ("CLUSTER_KEY", KEY)],
        ];
        for round in rounds.windows(2) {
            let before = round[0];
            let after = round[1];
            assert!(accepts(before, after).await && accepts(after, before).await, "{after:?}");
        }
        assert!(!accepts(rounds[3], rounds[0]).await, "whoever has only SECRET_KEY is no node any more");
    }

    #[tokio::test]
    async fn it_also_does_while_its_secret_key_changes() {
        let after = [
            ("SECRET_KEY", NEWER),
            ("OTHER_SECRET_KEY", SECRET),
            ("CLUSTER_KEY", KEY),
            ("OTHER_CLUSTER_KEY", SECRET),
        ];
        for (own, other) in [(SECRET, NEWER), (NEWER, SECRET)] {
            let before = [("SECRET_KEY", own), ("OTHER_SECRET_KEY", other), ("OTHER_CLUSTER_KEY", KEY)];
            assert!(accepts(&before, &after).await && accepts(&after, &before).await, "{own}");
        }
    }
}
