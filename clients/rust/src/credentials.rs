//! The bearer token of a client: a fixed one, the current content of a file, or what a function returns.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use hub_types::parse;
use hyper::header::HeaderValue;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::sync::Mutex;
use url::Url;

use super::Error;

/// Returns the token for a request to the node at this URL, or `None` to send no token.
pub type TokenLookup = fn(&Url) -> std::io::Result<Option<SecretString>>;

#[derive(Clone, Debug)]
pub(super) enum Credentials {
    Fixed(Option<HeaderValue>),
    File { path: Arc<Path>, last: Arc<Mutex<Option<HeaderValue>>> },
    Lookup(TokenLookup),
}

impl Credentials {
    pub(super) fn fixed(token: Option<&SecretString>) -> Result<Self, Error> {
        let token = parse::token(token.map_or("", SecretString::expose_secret)).map_err(Error::Token)?;
        Ok(Self::Fixed((!token.is_empty()).then(|| bearer_header(token)).transpose()?))
    }

    pub(super) fn file(path: PathBuf) -> Self {
        Self::File { path: path.into(), last: Arc::default() }
    }

    /// The value of `Authorization` for the next request to this node. [`Error::Unreachable`] means that the
    /// node cannot be called now.
    pub(super) async fn header(&self, node: &Url) -> Result<Option<HeaderValue>, Error> {
        let (path, last) = match self {
            Self::Fixed(header) => return Ok(header.clone()),
            Self::Lookup(lookup) => {
                let token = lookup(node)
                    .map_err(|error| Error::Unreachable { last: format!("{node}: {error}"), tried: 1 })?;
                return token.map(|token| bearer_header(token.expose_secret())).transpose();
            }
            Self::File { path, last } => (path, last),
        };

        let mut last = last.lock().await;
        match read_token_file(path).await {
            Ok(token) => *last = Some(bearer_header(token.expose_secret())?),
            // The file may be in the middle of its replacement.
            Err(_) if last.is_some() => {}
            Err(error) => return Err(error),
        }
        Ok(last.clone())
    }
}

/// The token that a file holds now.
///
/// # Errors
/// The file cannot be read, or holds no token.
pub async fn read_token_file(path: &Path) -> Result<SecretString, Error> {
    let refusal = |cause: String| Error::Token(format!("in {} {cause}", path.display()));
    let bytes = tokio::fs::read(path).await.map_err(|error| refusal(format!("cannot be read: {error}")))?;
    let text = parse::text(&bytes).map_err(|error| refusal(format!("cannot be read: {error}")))?;

    match parse::token(&text).map_err(refusal)? {
        "" => Err(refusal("is empty".to_owned())),
        token => Ok(token.into()),
    }
}

fn bearer_header(token: &str) -> Result<HeaderValue, Error> {
    let mut value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes())
        .map_err(|error| Error::Request { source: error.into() })?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_token_follows_its_file_and_outlasts_an_empty_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let credentials = Credentials::file(path.clone());
        let node = "http://hub:8200".parse().unwrap();

        let error = credentials.header(&node).await.unwrap_err().to_string();
        assert!(error.contains("/token cannot be read"), "{error}");

        for (content, expected) in
            [("one\n", "Bearer one"), ("", "Bearer one"), ("\u{feff}two\r\n", "Bearer two")]
        {
            std::fs::write(&path, content).unwrap();
            assert_eq!(credentials.header(&node).await.unwrap().unwrap(), expected);
        }
    }
}
