//! The identity providers whose tokens are accepted.

use futures::future::join_all;
use hub_core::error::{chain, code};

use super::Finding;
use crate::auth::key_sets::KeySource;
use crate::config::{Config, Issuer};

const PART: &str = "sign-in";

/// One finding for each provider.
pub(super) async fn diagnose(config: &Config) -> Vec<Finding> {
    let auth = &config.auth;
    if !auth.enabled {
        return Vec::new();
    }

    let mut findings =
        join_all(auth.issuers.0.iter().map(|(name, issuer)| diagnose_named(config, name, issuer))).await;
    if auth.has_provider() {
        findings.push(diagnose_main(config).await);
    }
    findings
}

async fn diagnose_main(config: &Config) -> Finding {
    let mut source = KeySource::main(config);
    if let Err(error) = source.keys() {
        return Finding::from_error(PART, &error);
    }

    match (source.fetch().await, source.provider()) {
        (Err(error), _) if error.code == code::NO_KEY && source.has_keys() => {
            let cure = "check that the provider answers; until then a node takes only tokens of the keys that it has";
            Finding::degraded(PART, chain(&error), cure)
        }
        (Err(error), _) => Finding::from_error(PART, &error),
        (_, Some(provider)) => Finding::ok(PART, format!("{provider} can be used")),
        (_, None) => Finding::ok(PART, "tokens are checked with the keys in JWKS_FILE"),
    }
}

async fn diagnose_named(config: &Config, name: &str, issuer: &Issuer) -> Finding {
    match KeySource::named(config, issuer).fetch().await {
        Ok(_) => Finding::ok(PART, format!("the keys of the issuer {name} can be used")),
        Err(error) => Finding::degraded(
            PART,
            chain(&error),
            format!("check auth.issuers.{name}, and that its provider answers"),
        ),
    }
}
