//! Who has made a change: the one text that is stored, and the id and the name in it.

use std::fmt;

use super::ISSUER_SEPARATOR;

/// A caller as the audit log names it, such as `company#00u1 (ada@example.com)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Actor<'a> {
    /// The token's subject, or `ISSUER#SUB` for a named issuer.
    pub id: &'a str,
    /// The address or name of a person from a named issuer.
    pub name: Option<&'a str>,
}

impl<'a> Actor<'a> {
    /// Reads the stored text. A long one may have been cut within the name.
    #[must_use]
    pub fn parse(text: &'a str) -> Self {
        match text.split_once(" (") {
            Some((id, name)) if id.contains(ISSUER_SEPARATOR) => {
                Self { id, name: Some(name.strip_suffix(')').unwrap_or(name)) }
            }
            _ => Self { id: text, name: None },
        }
    }
}

impl fmt::Display for Actor<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name {
            Some(name) => write!(f, "{} ({name})", self.id),
            None => f.write_str(self.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_text_gives_back_the_id_and_the_name() {
        for (id, name) in [
            ("company#00u1", Some("ada@example.com")),
            ("company#00u1", Some("Ada Lovelace (external)")),
            ("cluster#system:serviceaccount:shop:orders", None),
            ("night shift (Berlin)", None),
        ] {
            let actor = Actor { id, name };
            assert_eq!(Actor::parse(&actor.to_string()), actor);
        }
    }

    #[test]
    fn a_text_that_was_cut_within_the_name_keeps_its_id() {
        assert_eq!(Actor::parse("company#00u1 (ada@ex"), Actor { id: "company#00u1", name: Some("ada@ex") });
    }
}
