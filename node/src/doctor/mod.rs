//! `doctor`: checks everything that a node needs, before it needs it. It leaves nothing changed.

mod addresses;
mod broker;
mod cache;
mod database;
mod identity_provider;
mod keys;
mod local;
mod peers;

use std::fmt::Display;

use hub_core::error::{CATALOGUE, Code, chain};
use hub_core::port::CheckStatus;
use serde::Serialize;

use crate::config::{Config, Problem};
use crate::error::CodedError;

/// The finding about one part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub part: &'static str,
    /// Its status: `ok`, `degraded` or `failing`.
    pub status: &'static str,
    /// The finding, as a sentence.
    pub found: String,
    /// What to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cure: Option<String>,
    /// The code that a start would be refused with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

impl Finding {
    fn ok(part: &'static str, found: impl Into<String>) -> Self {
        Self { part, status: CheckStatus::Ok.into_str(), found: found.into(), cure: None, code: None }
    }

    /// The part works, but not as well as it should.
    fn degraded(part: &'static str, found: impl Into<String>, cure: impl Into<String>) -> Self {
        let found = found.into();
        let cure = Some(cure.into());
        Self { part, status: CheckStatus::Degraded.into_str(), found, cure, code: None }
    }

    /// A setting that may not do what was intended.
    #[must_use]
    pub fn from_warning(warning: &Problem) -> Self {
        let found = warning.to_string();
        Self {
            part: "configuration",
            status: CheckStatus::Degraded.into_str(),
            found,
            cure: None,
            code: None,
        }
    }

    /// The part does not work. The catalogue gives the cure for its code.
    #[must_use]
    pub fn failing(part: &'static str, code: Code, found: impl Display) -> Self {
        let explained = CATALOGUE.iter().find(|explanation| explanation.code == code);
        Self {
            part,
            status: CheckStatus::Failing.into_str(),
            found: found.to_string(),
            cure: explained.map(|explanation| explanation.cure.to_owned()),
            code: Some(code.to_string()),
        }
    }

    /// The error with which `serve` would refuse to start.
    fn from_error(part: &'static str, error: &CodedError) -> Self {
        let reason = error.source.as_ref().map(|source| format!(": {}", chain(&**source)));
        Self::failing(part, error.code, format!("{}{}", error.detail, reason.unwrap_or_default()))
    }

    /// Whether a node could not work like this.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.status == CheckStatus::Failing.into_str()
    }
}

/// Checks every configured part. Each gets one finding or more.
pub async fn diagnose(config: &Config) -> Vec<Finding> {
    let mut findings = vec![Finding::ok("configuration", "is valid")];
    findings.push(keys::diagnose(config));
    let (found, bootstraps) = local::diagnose(config);
    findings.extend(found);
    findings.extend(addresses::diagnose(config, bootstraps).await);
    findings.extend(peers::diagnose(config).await);
    let ((database, targets), cache, provider) = tokio::join!(
        database::diagnose(config),
        cache::diagnose(config),
        identity_provider::diagnose(config)
    );
    findings.extend(database);
    findings.extend(broker::diagnose(config, &targets).await);
    findings.extend(cache);
    findings.extend(provider);
    findings
}
