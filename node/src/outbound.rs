//! The HTTP client with which a node calls services and the identity provider.

use std::sync::Arc;

use hub_core::error::code;
use hub_outbound::{Guard, Options, Outbound, SystemResolver};

use crate::config::Config;
use crate::context::NodeContext;
use crate::error::CodedError;
use crate::open_files::ConnectionLimits;

pub(crate) fn options(config: &Config) -> Options {
    Options {
        ca_file: config.delivery.ca_file.clone(),
        client_certificate: config.delivery.client_certificate(),
        proxies: config.proxy.proxies(),
        ..Options::default()
    }
}

/// Creates the outgoing client, which calls only addresses that `guard` permits. When the permitted addresses
/// or the connect timeout change, it stops using the existing connections.
///
/// # Errors
/// The certificate authorities cannot be used.
pub(crate) fn client(context: &NodeContext, guard: Arc<dyn Guard>) -> Result<Outbound, CodedError> {
    let max_connections = context.settings.select(|config| ConnectionLimits::of(config).outgoing);
    let options = Options { max_connections, ..options(&context.config) };
    let outbound = options.build(guard, Arc::new(SystemResolver)).map_err(|error| {
        CodedError::new(code::CONFIG, "the outgoing client cannot be set up").with_source(error)
    })?;
    let subscriber = outbound.clone();
    context.settings.subscribe(
        |config| (config.delivery.connect_timeout, config.targets.allowed.clone()),
        move |(timeout, _)| subscriber.reconnect(u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX)),
    );
    Ok(outbound)
}
