//! The names and values of a query or a form.

use url::form_urlencoded;

/// The pairs in their order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    /// Reads `name=value&…`.
    pub(crate) fn parse(text: &[u8]) -> Self {
        Self(form_urlencoded::parse(text).into_owned().collect())
    }

    /// The first value of this name that is more than blanks. Forms send empty fields, too.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let mut values = self.0.iter().filter(|(found, _)| found == name).map(|(_, value)| value.trim());
        values.find(|value| !value.is_empty())
    }

    /// The same, or an empty text.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// All values of this name that are more than blanks.
    pub(crate) fn get_all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(found, _)| found == name)
            .map(|(_, value)| value.trim())
            .filter(|value| !value.is_empty())
    }

    /// All pairs.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The pairs with these names that have a value, as a query; `extra` comes last.
    pub(crate) fn select(&self, names: &[&str], extra: &[(&str, &str)]) -> String {
        let chosen = names.iter().filter_map(|name| Some((*name, self.get(name)?)));
        let pairs = chosen.chain(extra.iter().copied());
        form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_fields_do_not_count() {
        let pairs = Params::parse(b"status=&target= orders &id=1&id=2&type=a%26b");
        assert_eq!(pairs.get("status"), None);
        assert_eq!(pairs.get_all("id").collect::<Vec<_>>(), ["1", "2"]);
        assert_eq!(
            pairs.select(&["status", "target", "type"], &[("limit", "5")]),
            "target=orders&type=a%26b&limit=5"
        );
    }
}
