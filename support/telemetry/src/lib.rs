//! Spans for an OpenTelemetry collector. No other crate of the hub names OpenTelemetry.
//!
//! [`Settings`] says where the collector is. [`Options::build`] creates the [`Recorder`], with which the hub
//! begins spans, and the [`BatchExporter`], which sends them to the collector.

mod client;
mod exporter;
mod recorder;
mod settings;

#[cfg(test)]
mod tests;

pub use exporter::{BatchExporter, BuildError};
pub use recorder::Recorder;
pub use settings::{InvalidSetting, Options, Settings};
