//! Reads the arguments that `relay` and `bridge` both have.

use std::net::SocketAddr;
use std::path::Path;

use hub_core::id::ServiceName;
use hub_core::parse;
use hub_daemon::Options;
use hub_storage::ServerUrl;
use secrecy::{ExposeSecret as _, SecretString};

use crate::args::ClientArgs;
use crate::{Failure, arg_parsers, output};

pub(crate) fn options(
    client: &ClientArgs,
    sender: Option<ServiceName>,
    listen: Option<SocketAddr>,
) -> Result<Options, Failure> {
    Ok(Options {
        client: client.client()?.telling(|_| {}),
        has_token_file: client.token_file()?.is_some(),
        sender,
        listen,
        log: output::note,
    })
}

/// The URL from `OPTION-file`, or else from `OPTION`, with the name of the one that gave it.
pub(crate) fn server_url(
    option: &str,
    url: Option<&SecretString>,
    file: Option<&Path>,
) -> Result<(String, ServerUrl), Failure> {
    let file = arg_parsers::optional_path(file)?;
    let (option, url) = match &file {
        Some(path) => (format!("{option}-file"), arg_parsers::read_text(path)?.into()),
        None => (option.to_owned(), url.cloned().unwrap_or_default()),
    };
    Ok((option, ServerUrl::new(parse::value(url.expose_secret()).into(), file)))
}
