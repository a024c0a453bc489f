//! Addresses of nodes and of servers.

use url::Url;

use super::value;

/// The base URL of a node or a service. Without a scheme it is `http`.
///
/// # Errors
/// Says what the text must be.
pub fn base_url(text: &str) -> Result<Url, String> {
    let text = value(text);
    let whole = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    Url::parse(&whole).map_err(|error| format!("must be a URL such as http://127.0.0.1:8200: {error}"))
}

/// Checks that no character in a URL's user or password ends its authority early: another host would then be
/// called. The error does not repeat them.
///
/// # Errors
/// Says what to write instead.
pub fn server_url(text: &str) -> Result<(), String> {
    let Some((_, rest)) = text.split_once("://") else { return Ok(()) };
    let (authority, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (path, query) = tail.split_at(tail.find('?').unwrap_or(tail.len()));
    let has_port =
        authority.rsplit_once(':').is_none_or(|(_, port)| port.bytes().all(|b| b.is_ascii_digit()));
    if path.contains('@') || (query.contains('@') && !authority.contains('@') && !has_port) {
        return Err(
            "has an @ after its host: in user and password, write / as %2F, ? as %3F, # as %23 and @ as %40"
                .to_owned(),
        );
    }
    Ok(())
}
