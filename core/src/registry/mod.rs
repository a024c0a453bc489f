//! The service registry: services, their instances, and how healthy they are.

mod address;
mod assignment;
mod effective;
mod health;
mod owners;
mod registration;
mod service;
mod url;
mod validate;

pub use address::{AddressPolicy, BlockedAddress};
pub use assignment::{checker_of, checkers_of};
pub use effective::default_settings;
pub use health::{CheckKind, Health, HealthCheck, HealthTracker};
pub use owners::{OwnedSettings, Weights, needs_push};
pub use registration::Registration;
pub use service::{
    BodyFormat, DeliveryMode, DeliverySettings, Instance, KeyFormat, KeyOrdering, Pause, PauseCause, Secret,
    Service,
};
pub use url::{Host, MAX_URL_LEN, TargetUrl, UrlError};
pub(crate) use validate::MAX_MESSAGE_TYPES;
pub use validate::{MAX_INSTANCES, MAX_METADATA_BYTES, MAX_SERVICES, check_registration, check_secret};
