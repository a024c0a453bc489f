//! What `doctor` and the start share about Redis: its options.

use hub_core::error::code;
use hub_storage::redis::{Endpoint, Options};

use crate::ca_certs::read_ca_file;
use crate::config::Config;
use crate::database::url_of;
use crate::error::CodedError;

/// The configured connection to Redis; `None` if there is none. Each cluster has its own keys; the braces
/// keep them together if keys are spread over several servers.
///
/// # Errors
/// The URL or the file of authorities cannot be used.
pub(crate) fn options(config: &Config, cluster: u128) -> Result<Option<Options>, CodedError> {
    let settings = &config.redis;
    let Some(url) = &settings.url else { return Ok(None) };
    let endpoint = Endpoint::parse(url.expose())
        .map_err(|error| CodedError::new(code::CONFIG, format!("redis.url: {error}")))?;
    let mut options = Options::new(endpoint, format!("{}:{{{cluster:032x}}}", settings.prefix));
    options.url = Some(url_of(url));
    options.timeout = settings.timeout;
    options.authorities = read_ca_file("redis.ca_file", settings.ca_file.as_deref())?.map(String::into_bytes);
    Ok(Some(options))
}
