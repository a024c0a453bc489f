//! What the commands for subscriptions, schedules and access rules share about who has set a field.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::output;

/// For example `manifest: message, timing; operator: enabled`.
pub(crate) fn describe(owners: Option<&BTreeMap<String, String>>) -> String {
    let mut fields = BTreeMap::<&str, Vec<&str>>::new();
    for (field, owner) in owners.into_iter().flatten() {
        fields.entry(owner).or_default().push(field);
    }
    let parts: Vec<_> =
        fields.iter().map(|(owner, fields)| format!("{owner}: {}", fields.join(", "))).collect();
    parts.join("; ")
}

/// The merge patch that gives back these fields, of which some may be members such as `metadata.region`.
pub(crate) fn unset_patch<'a>(fields: impl IntoIterator<Item = &'a str>) -> String {
    let mut patch = json!({});
    for field in fields {
        match field.split_once('.') {
            Some((object, member)) => patch[object][member] = Value::Null,
            None => patch[field] = Value::Null,
        }
    }
    patch.to_string()
}

/// Prints the hub's warnings about a change.
pub(crate) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        output::note(&format!("warning: {warning}"));
    }
}
