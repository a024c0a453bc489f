//! The settings `auth.issuers` and `auth.grants`, which hold tables.

use std::collections::BTreeMap;
use std::path::PathBuf;

use hub_core::access::Grant;
use hub_core::id::ServiceName;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::is_safe_for_keys;
use super::value::{Raw, Setting, ValueKind};

const HTTPS_ONLY: &str = "must be an https URL, or http on loopback";

/// An issuer whose tokens have only what grants give them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as [auth.issuers.NAME]")]
pub struct Issuer {
    /// The `iss` of its tokens. Without another source, it says where its keys are.
    pub issuer: String,
    /// Their `aud`.
    pub audience: String,
    /// The claim with the caller's groups; `groups` if `None`.
    pub groups_claim: Option<String>,
    /// Whether it verifies every address, so that one counts without `email_verified`.
    #[serde(default)]
    pub trust_email: bool,
    /// Where its keys are.
    pub jwks_url: Option<String>,
    /// Or a file with them.
    pub jwks_file: Option<PathBuf>,
    /// Replaces `delivery.ca_file` for the requests to it.
    pub ca_file: Option<PathBuf>,
    /// A bearer token for the requests for its keys.
    pub token_file: Option<PathBuf>,
}

impl Issuer {
    fn check(&self) -> Result<(), (&'static str, &'static str)> {
        let texts = [
            ("issuer", Some(&self.issuer)),
            ("audience", Some(&self.audience)),
            ("groups_claim", self.groups_claim.as_ref()),
        ];
        for (field, text) in texts {
            if text.is_some_and(|text| text.is_empty() || text.trim() != text) {
                return Err((field, "must not be empty, or have blanks at its ends"));
            }
        }

        if self.issuer.contains("/.well-known/") {
            return Err((
                "issuer",
                "must be the `iss` of the tokens: leave out /.well-known/ and what follows",
            ));
        }

        match (&self.jwks_url, &self.jwks_file) {
            (Some(_), Some(_)) => Err(("jwks_file", "cannot be combined with jwks_url")),
            (Some(url), None) if !is_safe_for_keys(url) => Err(("jwks_url", HTTPS_ONLY)),
            (None, None) if !is_safe_for_keys(&self.issuer) => Err(("issuer", HTTPS_ONLY)),
            _ => Ok(()),
        }
    }
}

/// The named issuers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issuers(pub BTreeMap<String, Issuer>);

impl Setting for Issuers {
    const FORM: ValueKind = ValueKind::Table;

    fn parse(raw: &Raw) -> Result<Self, String> {
        let issuers: BTreeMap<String, Issuer> = deserialize(raw)?;

        let mut seen = BTreeMap::new();
        for (name, issuer) in &issuers {
            // It becomes part of subjects, and has the form of a service's name.
            name.parse::<ServiceName>().map_err(|error| format!("the name {name:?} {error}"))?;
            issuer.check().map_err(|(field, detail)| format!("{name}.{field}: {detail}"))?;

            if let Some(other) = seen.insert((&issuer.issuer, &issuer.audience), name) {
                return Err(format!("{name}.audience: {other} has the same issuer and audience"));
            }
        }
        Ok(Self(issuers))
    }
}

/// The grants, in the order of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grants(pub Vec<Grant>);

impl Setting for Grants {
    const FORM: ValueKind = ValueKind::TableList;

    fn parse(raw: &Raw) -> Result<Self, String> {
        if matches!(raw, Raw::Tables(Value::Object(_))) {
            return Err("must be a list: begin each grant with [[auth.grants]]".to_owned());
        }

        let mut checked = Vec::new();
        for (index, grant) in deserialize::<Vec<Grant>>(raw)?.into_iter().enumerate() {
            grant.check(&checked).map_err(|(field, detail)| format!("[{index}].{field}: {detail}"))?;
            checked.push(grant);
        }
        Ok(Self(checked))
    }
}

fn deserialize<T: DeserializeOwned + Default>(raw: &Raw) -> Result<T, String> {
    let text = raw.text();
    if text.is_empty() {
        return Ok(T::default());
    }

    let json: Value =
        serde_json::from_str(&text).map_err(|error| format!("must be tables, or their JSON: {error}"))?;
    serde_path_to_error::deserialize(json).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use crate::config::{Inputs, Loaded, load, show};

    const ISSUER: &str = "[auth.issuers.company]\nissuer = 'https://login.example.com'\naudience = 'hub'\n";
    const GRANT: &str = "[[auth.grants]]\nissuer = 'company'\ngroup = 'Shop, Berlin'\nmanages = ['shop-*']\n";

    fn load_text(text: &str, env: &[(&str, &str)]) -> Result<Loaded, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();

        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        load(&Inputs { file: Some(file.path().into()), env, ..Inputs::default() })
            .map_err(|errors| errors.to_string())
    }

    #[test]
    fn grants_are_the_same_in_the_file_in_the_environment_and_in_config_show() {
        let json = r#"[{"issuer": "company", "group": "Shop, Berlin", "manages": ["shop-*"]}]"#;
        let from_file = load_text(&format!("{ISSUER}{GRANT}"), &[]).unwrap();
        assert_eq!(from_file.config.auth.grants.0.len(), 1);

        for other in
            [load_text(ISSUER, &[("MESSAGE_HUB_AUTH__GRANTS", json)]), load_text(&show(&from_file), &[])]
        {
            assert_eq!(other.unwrap().config.auth.grants, from_file.config.auth.grants);
        }
    }

    #[test]
    fn a_mistake_in_an_issuer_or_a_grant_names_its_field() {
        for (text, expected) in [
            (ISSUER.replace("audience = 'hub'", ""), "company: missing field `audience`"),
            (ISSUER.replace("https", "http"), "company.issuer: must be an https URL"),
            (GRANT.to_owned(), "[0].issuer"),
            (format!("{ISSUER}{GRANT}scopes = ['messages:sned']"), "[0].scopes[0]"),
            (format!("{ISSUER}{GRANT}{GRANT}groups = ['a']"), "[1].groups: unknown field"),
            (format!("{ISSUER}[ui.sso]\nissuer = 'company'"), "ui.sso.url"),
        ] {
            let error = load_text(&text, &[]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
