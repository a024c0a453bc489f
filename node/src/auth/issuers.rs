//! Keeps the verifier's named issuers, their keys and the grants in step with the settings.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::join_all;
use hub_api::auth::{KeySet, NamedIssuer, Verifier};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use tokio::sync::watch;

use super::key_sets::KeySource;
use crate::config::{Config, Issuer, Issuers};
use crate::context::NodeContext;

const TASK: TaskKind = TaskKind {
    name: "issuer_keys",
    stage: Stage::Base,
    on_error: OnError::Restart,
    on_cancel: OnCancel::Drop,
};

pub(super) fn follow_settings(context: &NodeContext, verifier: &Arc<Verifier>, folder: &Path) {
    let (changes, issuers) = watch::channel(context.config.auth.issuers.clone());
    let subscriber = Arc::clone(verifier);
    context.settings.subscribe(
        |config| (config.auth.issuers.clone(), config.auth.grants.clone()),
        move |(issuers, grants)| {
            subscriber.set_issuers(
                issuers.0.iter().map(|(name, issuer)| (name.clone(), without_keys(issuer))).collect(),
                &grants.0,
            );
            changes.send_if_modified(|current| std::mem::replace(current, issuers.clone()) != *issuers);
        },
    );

    let keys = IssuerKeys {
        config: Arc::clone(&context.config),
        verifier: Arc::clone(verifier),
        folder: folder.to_owned(),
    };
    context.tasks.spawn_restarting(TASK, move |_| {
        let (keys, issuers) = (keys.clone(), issuers.clone());
        async move {
            keys.run(issuers).await;
            Ok(())
        }
    });
}

fn without_keys(issuer: &Issuer) -> NamedIssuer {
    NamedIssuer {
        issuer: issuer.issuer.clone(),
        audience: issuer.audience.clone(),
        groups_claim: issuer.groups_claim.clone().unwrap_or_else(|| "groups".to_owned()),
        trust_email: issuer.trust_email,
        keys: Arc::new(KeySet::default().without_provider()),
    }
}

#[derive(Clone)]
struct IssuerKeys {
    config: Arc<Config>,
    verifier: Arc<Verifier>,
    folder: PathBuf,
}

impl IssuerKeys {
    /// Each issuer is watched on its own, so that one which hangs delays no other.
    async fn run(&self, mut issuers: watch::Receiver<Issuers>) {
        loop {
            let Issuers(current) = issuers.borrow_and_update().clone();
            let watchers = current.iter().map(|(name, issuer)| {
                let source = KeySource::named(&self.config, issuer).saved_in(&self.folder);
                source.watch(|keys| self.verifier.set_issuer_keys(name, &issuer.issuer, keys))
            });

            tokio::select! {
                _ = join_all(watchers), if !current.is_empty() => {}
                changed = issuers.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }
}
