//! Whether a claim with an email address may give rights. At many providers, anybody can enter any address.

use serde_json::Value;

use super::claims::find_claim;

/// Why an address does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnverifiedAddress {
    /// The provider says that it has not verified it.
    Stated,
    /// The provider says nothing.
    Unknown,
}

impl UnverifiedAddress {
    /// `None` if the claim `name` holds no address, or one that counts. `trust_email` is the operator's word
    /// that the provider verifies every address.
    pub(super) fn find(claims: &Value, name: &str, trust_email: bool) -> Option<Self> {
        // Also `profile.email` and `https://example.com/email`.
        if name.rsplit(['.', '/']).next() != Some("email") {
            return None;
        }
        find_claim(claims, name)?;

        match find_claim(claims, &format!("{name}_verified")) {
            None | Some(Value::Null) => (!trust_email).then_some(Self::Unknown),
            // Some providers send the flag as a text.
            Some(flag) if *flag == true || *flag == "true" => None,
            Some(_) => Some(Self::Stated),
        }
    }

    /// The cause, and what helps. `setting` is the provider's `trust_email`.
    pub(super) fn explain(self, name: &str, setting: &str) -> String {
        match self {
            Self::Stated => format!("the provider has not verified its address ({name}_verified is false)"),
            Self::Unknown => format!(
                "the provider does not say that it has verified its address: have it send {name}_verified, or \
                 set {setting} if it verifies every address"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_address_in_a_nested_or_namespaced_claim_needs_the_flag_beside_it() {
        let find = |claims, name| UnverifiedAddress::find(&claims, name, false);
        let (nested, namespaced) = ("profile.email", "https://hub.test/email");

        assert_eq!(find(json!({"profile": {"email": "a@b", "email_verified": true}}), nested), None);
        assert_eq!(
            find(json!({"profile": {"email": "a@b"}, "email_verified": true}), nested),
            Some(UnverifiedAddress::Unknown)
        );
        assert_eq!(find(json!({namespaced: "a@b"}), namespaced), Some(UnverifiedAddress::Unknown));
        assert_eq!(find(json!({"groups": "a@b", "email_verified": false}), "groups"), None);
    }
}
