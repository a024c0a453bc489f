//! The key that signs a cluster's tokens. It is created once, so that they stay valid after a restart.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use message_hub_client::source;
use secrecy::SecretString;

use super::Error;
use crate::private_file;

/// Reads the key in this file of `folder`. If there is none, creates one that only the user can read.
///
/// # Errors
/// The file cannot be written.
pub fn load_or_create_key(folder: &Path, name: &str) -> Result<SecretString, Error> {
    let path = folder.join(name);
    if let Ok(text) = fs::read_to_string(&path)
        && text.trim().len() >= 32
    {
        return Ok(text.trim().into());
    }

    let mut bytes = [0_u8; 48];
    source::fill(&mut bytes).map_err(|error| Error::Key(error.to_string()))?;
    let text = base64::engine::general_purpose::STANDARD.encode(bytes);

    private_file::write(&path, text.as_bytes()).map_err(Error::folder(&path))?;
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use secrecy::ExposeSecret as _;

    use super::*;

    #[test]
    fn a_key_is_kept_and_only_the_user_can_read_it() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join("new");

        let first = load_or_create_key(&folder, "key").unwrap();
        let second = load_or_create_key(&folder, "key").unwrap();

        assert_eq!(first.expose_secret(), second.expose_secret());
        assert_eq!(fs::metadata(folder.join("key")).unwrap().mode() & 0o777, 0o600);
    }
}
