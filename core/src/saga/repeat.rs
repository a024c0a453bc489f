//! Decides whether a start asks for the same work as the saga that holds its key.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::value::RawValue;

use super::Definition;
use crate::canonical_json::canonical;

impl Definition {
    /// Whether it has the same values as `first`. As with a repeated message, the trace and the correlation
    /// id may differ.
    #[must_use]
    pub fn repeats(&self, first: &Self) -> bool {
        self.values() == first.values()
    }

    fn values(&self) -> Self {
        let mut values =
            Self { owner: Arc::default(), idempotency_key: None, traceparent: None, ..self.clone() };
        for template in values.templates_mut() {
            template.content = canonical(&template.content).into();
            template.correlation_id = None;
            template.metadata = Some(metadata_values(template.metadata.as_deref().unwrap_or("{}")).into());
        }
        values
    }
}

fn metadata_values(metadata: &str) -> String {
    let others = serde_json::from_str::<BTreeMap<String, &RawValue>>(metadata).and_then(|mut entries| {
        entries.remove("correlation_id");
        serde_json::to_string(&entries)
    });
    canonical(others.as_deref().unwrap_or(metadata))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saga::tests::definition;

    fn start(content: &str, metadata: Option<&str>) -> Definition {
        let mut start = definition("cp");
        for template in start.templates_mut() {
            template.content = content.into();
            template.metadata = metadata.map(Arc::from);
        }
        start
    }

    #[test]
    fn a_start_repeats_another_with_the_same_values_whatever_its_trace() {
        let first = start(r#"{"a": 1, "b": 2}"#, None);
        let again = start(r#"{"b":2,"a":1}"#, Some(r#"{"correlation_id":"click-2"}"#));

        assert!(Definition { traceparent: Some("other".into()), ..again }.repeats(&first));
        assert!(!start(r#"{"a": 1, "b": 3}"#, None).repeats(&first));
        assert!(!start(r#"{"a": 1, "b": 2}"#, Some(r#"{"coupon":"x"}"#)).repeats(&first));
        assert!(!definition("ccp").repeats(&definition("cp")));
    }
}
