//! Certificate authorities from the files that settings name.

use std::path::Path;

use hub_core::error::code;

use crate::error::CodedError;

/// The certificates in a setting's file, as PEM that every library reads; `None` without a file.
///
/// # Errors
/// The file cannot be read, or holds no certificate.
pub(crate) fn read_ca_file(setting: &str, path: Option<&Path>) -> Result<Option<String>, CodedError> {
    let Some(path) = path else { return Ok(None) };
    let unfit =
        |what: &str| CodedError::new(code::CONFIG, format!("{setting}: {} cannot be {what}", path.display()));
    let bytes = std::fs::read(path).map_err(|error| unfit("read").with_source(error))?;
    hub_tls::authorities(&bytes).map(Some).map_err(|error| unfit("used").with_source(error))
}
