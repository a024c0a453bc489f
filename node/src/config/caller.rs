//! Maps a caller's id at the identity provider to a service.

use hub_core::id::ServiceName;

use super::value::{Raw, Setting, ValueKind};

/// A caller known by another id: `ID=SERVICE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallerMapping {
    /// The caller's id in its tokens.
    pub id: String,
    /// The name of its service.
    pub service: ServiceName,
}

impl Setting for CallerMapping {
    const FORM: ValueKind = ValueKind::Text;
    fn parse(raw: &Raw) -> Result<Self, String> {
        let text = raw.single("an id and a service")?;
        // Ids may contain the sign; service names never do.
        let parts = text.rsplit_once('=').map(|(id, service)| (id.trim(), service.trim()));
        let (id, service) = parts
            .filter(|(id, _)| !id.is_empty())
            .ok_or_else(|| format!("{text:?} must be ID=SERVICE, such as 0oa1b2c3=orders"))?;
        let service = service.parse().map_err(|error| format!("{text:?}: the service's name {error}"))?;
        Ok(Self { id: id.to_owned(), service })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_may_be_nearly_anything() {
        let read = |text: &str| CallerMapping::parse(&Raw::Text(text.to_owned()));
        for (text, id) in [("0oa1=orders", "0oa1"), ("a=b@clients = orders", "a=b@clients")] {
            let CallerMapping { id: found, service } = read(text).unwrap();
            assert_eq!((found.as_str(), service.as_str()), (id, "orders"));
        }
        for wrong in ["orders", "=orders", "0oa1=", "0oa1=No Service"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
