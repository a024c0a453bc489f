//! The tables, figures and buttons that several pages have.

pub(crate) mod access;
pub(crate) mod charts;
pub(crate) mod dead_letters;
pub(crate) mod jobs;
pub(crate) mod lags;
pub(crate) mod messages;
pub(crate) mod remedies;
pub(crate) mod service_map;
pub(crate) mod traffic;
