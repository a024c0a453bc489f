//! Who has set what, and whose value applies. Settings, weights, subscriptions, schedules and access rules
//! all follow one rule.
//!
//! Each owner changes only its own values. An operator's value overrides a manifest's, and that a
//! registration's. An overridden value is kept, and applies again when the other is unset.

mod owned;
mod update;

pub use hub_types::enums::SettingOwner as Owner;
pub use owned::{Fields, Owned};
pub use update::{Change, Conflict, Labelled, Resource, Update, check_label};
