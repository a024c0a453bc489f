//! The pages. Each has a struct with the views that it shows, and a template of the same name.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod breakers;
pub(crate) mod cluster;
pub(crate) mod dead_letters;
pub(crate) mod job_preview;
pub(crate) mod message;
pub(crate) mod messages;
pub(crate) mod overview;
pub(crate) mod problem;
pub(crate) mod result;
pub(crate) mod saga;
pub(crate) mod sagas;
pub(crate) mod schedules;
pub(crate) mod search;
pub(crate) mod service;
pub(crate) mod services;
pub(crate) mod session;
pub(crate) mod timeline;
pub(crate) mod topics;
pub(crate) mod transactions;
