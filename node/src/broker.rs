//! What commands and the start share about the broker: its options, and the codes of its errors.

use hub_core::error::{Code, code};
use hub_storage::rabbitmq::{Error, Options};

use crate::ca_certs::read_ca_file;
use crate::config::Config;
use crate::database::url_of;
use crate::error::CodedError;

/// What operators are told while the broker blocks its publishers.
pub(crate) const ALARM: &str =
    "a node of RabbitMQ has a memory or disk alarm, so messages are delivered from PostgreSQL";

/// The broker that is configured, if one is.
///
/// # Errors
/// The file of authorities cannot be read.
pub fn options(config: &Config) -> Result<Option<Options>, CodedError> {
    let settings = &config.rabbitmq;
    let Some(url) = &settings.url else { return Ok(None) };
    let mut options = Options::new(url_of(url), settings.queue_prefix.clone());
    options.authorities = read_ca_file("rabbitmq.ca_file", settings.ca_file.as_deref())?;
    Ok(Some(options))
}

/// Converts a refusal into an error with its code.
#[must_use]
pub fn coded_error(error: Error) -> CodedError {
    CodedError::new(code_of(&error), error.to_string()).with_source(error)
}

/// The code of a refusal.
#[must_use]
pub const fn code_of(error: &Error) -> Code {
    match error {
        Error::Url(_) => code::CONFIG,
        Error::Credentials(_) | Error::VirtualHost(_) => code::BROKER_LOGIN,
        Error::Permission { .. } => code::BROKER_RIGHTS,
        Error::Arguments { .. } => code::BROKER_QUEUE,
        Error::Limit(_) => code::BROKER_LIMIT,
        Error::Unreachable(_) | Error::QueueUnavailable { .. } | Error::Timeout(_) | Error::Broker { .. } => {
            code::BROKER_SILENT
        }
    }
}
