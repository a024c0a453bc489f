//! The rules for subscriptions. The API uses them to report every bad field, and every replica applies them
//! again.

use super::Subscription;
use crate::error::FieldError;
use crate::json;
use crate::registry::MAX_MESSAGE_TYPES;
use crate::text::{check_list, check_text, is_short_text};

const MAX_FILTER_NAMES: usize = 10;
const MAX_FILTER_VALUES: usize = 100;

/// Every bad field of a subscription; empty if it is good.
#[must_use]
pub fn check_subscription(subscription: &Subscription) -> Vec<FieldError> {
    let mut errors = Vec::new();
    check_list(&mut errors, "/message_types", &subscription.message_types, MAX_MESSAGE_TYPES);
    if let Some(label) = &subscription.label {
        check_text(&mut errors, "/label", label);
    }
    if subscription.metadata.len() > MAX_FILTER_NAMES {
        errors
            .push(FieldError::invalid("/metadata", format!("must have at most {MAX_FILTER_NAMES} entries")));
        return errors;
    }
    for (name, values) in &subscription.metadata {
        let pointer = format!("/metadata{}", json::pointer(name));
        if !is_short_text(name) {
            errors.push(FieldError::invalid(
                "/metadata",
                "must have names of 1 to 100 characters, none of them a control character",
            ));
        } else if values.is_empty() {
            errors.push(FieldError::invalid(pointer, "must list at least one value"));
        } else {
            check_list(&mut errors, &pointer, values, MAX_FILTER_VALUES);
        }
    }
    errors
}
