//! `token`: makes an access token (HS256) with the cluster's key.

use std::path::PathBuf;
use std::time::Duration;

use hub_core::access::{Scope, check_managed_pattern};
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::parse;
use hub_devtools::token::Claims;
use hub_node::config::{self, ServeFlags, file_name};
use message_hub_client::Client;
use secrecy::{ExposeSecret, SecretString};

use super::whoami;
use crate::arg_parsers::{self, Scopes};
use crate::args::OutputArgs;
use crate::{Failure, Output, output, time_args};

const EXAMPLE: &str = "Example:
  export MESSAGE_HUB_TOKEN=$(message-hub token --service character \\
    --scope messages:send,messages:read)";

/// Create an access token.
#[derive(Debug, clap::Args)]
#[command(after_help = format!("Scopes: {}\n\n{EXAMPLE}", Scope::ALL.map(<&str>::from).join(" ")))]
pub(crate) struct Args {
    /// The service that the token speaks for.
    #[arg(long, value_name = "NAME")]
    service: ServiceName,
    /// Its scopes; separated by commas, or repeated.
    #[arg(long, required_unless_present = "manages", value_name = "SCOPE", value_parser = Scopes::parse)]
    scope: Vec<Scopes>,
    /// The services and topics that it manages, in which * stands for any characters; separated by commas, or
    /// repeated.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',', value_parser = parse_pattern)]
    manages: Vec<String>,
    /// How long it is valid.
    #[arg(long, default_value = "1h", value_parser = time_args::parse_duration, value_name = "DURATION")]
    ttl: Duration,
    /// File with the cluster's key.
    #[arg(long, env = "SECRET_KEY_FILE", hide_env_values = true, value_name = "FILE", value_parser = file_name())]
    secret_key_file: Option<PathBuf>,
    /// The cluster's key itself; only from the environment, so that it shows in no list of processes.
    #[arg(long, env = "SECRET_KEY", hide = true, hide_env_values = true)]
    secret_key: Option<SecretString>,
    /// `aud`, which the token does not need [default: auth.audience in the settings of a node here]
    #[arg(long, value_name = "TEXT")]
    audience: Option<String>,
    /// `iss`, if the cluster asks for one [default: auth.issuer, likewise]
    #[arg(long, value_name = "TEXT")]
    issuer: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

fn parse_pattern(text: &str) -> Result<String, String> {
    check_managed_pattern(text.trim()).map(|()| text.trim().to_owned())
}

/// What a node would read that is started here without flags.
fn node_setting(path: &str) -> Option<String> {
    let flags = ServeFlags {
        config: std::env::var_os("MESSAGE_HUB_CONFIG").map(PathBuf::from),
        ..ServeFlags::default()
    };
    config::unchecked_text(&flags.inputs(), path)
}

pub(crate) fn run(args: Args) -> Result<(), Failure> {
    // Tokens count whole seconds.
    if args.ttl.as_secs() == 0 {
        return Err(Failure::Usage("--ttl must be at least a second".to_owned()));
    }
    let set = args.secret_key.filter(|key| !parse::value(key.expose_secret()).is_empty());
    let key = match (arg_parsers::optional_path(args.secret_key_file.as_deref())?, set) {
        (Some(path), _) => {
            let text = parse::secret(&arg_parsers::read_file(&path)?);
            normalize_key(&text.map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?)
        }
        (None, Some(text)) => normalize_key(text.expose_secret()),
        (None, None) => {
            let missing = "set SECRET_KEY, or name a file with --secret-key-file";
            return Err(Failure::Usage(format!("{}: no key: {missing}", code::NO_KEY)));
        }
    };
    let scopes: Vec<Scope> = args.scope.into_iter().flat_map(|scopes| scopes.0).collect();
    let mut claims = Claims::new(&args.service, &scopes, args.ttl);
    claims.manages = args.manages;
    claims.aud = args.audience.or_else(|| node_setting("auth.audience"));
    claims.iss = args.issuer.or_else(|| node_setting("auth.issuer"));
    Output::new(args.output.output).text("token", claims.sign(&key)?.expose_secret())
}

/// The key without blanks, quotes and marks around it. Nodes accept tokens signed with it, even if their own
/// settings have the key with them.
fn normalize_key(text: &str) -> SecretString {
    let key = parse::keys(text).first().copied().unwrap_or_else(|| parse::value(text));
    if key != text {
        output::note("the key is used without the blanks, quotes and marks around it");
    }
    key.into()
}

/// The service that a token speaks for. For a provider's token, only the hub knows that.
pub(crate) async fn service(
    client: &Client,
    token: Option<&SecretString>,
) -> Result<Option<String>, Failure> {
    if !token.is_some_and(|token| is_from_provider(token.expose_secret())) {
        return Ok(token.and_then(subject));
    }

    Ok(whoami::read_session(client).await?.service.map(|service| service.to_string()))
}

/// The cluster signs its own tokens with HS256, and no provider can.
pub(crate) fn is_from_provider(token: &str) -> bool {
    let header = parse::token(token).ok().and_then(|token| decode_part(token, 0));
    header.is_some_and(|header| header["alg"] != "HS256")
}

/// The service that a token speaks for. The token is not checked here: the hub does that.
pub(crate) fn subject(token: &SecretString) -> Option<String> {
    unverified_claims(token.expose_secret())?.get("sub")?.as_str().map(str::to_owned)
}

/// `None` if the text is no token.
pub(crate) fn unverified_claims(token: &str) -> Option<serde_json::Value> {
    decode_part(token, 1)
}

fn decode_part(token: &str, index: usize) -> Option<serde_json::Value> {
    use base64::Engine as _;

    let payload = token.split('.').nth(index)?;
    let json = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(payload).ok()?;
    serde_json::from_slice(&json).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn a_token_says_whom_it_speaks_for() {
        let claims =
            Claims::new(&"character".parse().unwrap(), &[Scope::MessagesSend], Duration::from_secs(60));
        let token = claims.sign(&SecretString::from(KEY)).unwrap();
        assert_eq!(subject(&token).as_deref(), Some("character"));
    }

    #[test]
    fn a_short_key_is_wrong_use() {
        let claims = Claims::new(&"a".parse().unwrap(), &[Scope::MessagesSend], Duration::from_secs(1));
        let failure = Failure::from(claims.sign(&SecretString::from("short")).unwrap_err());
        assert_eq!(failure.exit(), crate::Exit::Usage);
        assert!(failure.to_string().contains("HUB-2002"));
    }

    #[test]
    fn a_key_is_what_was_meant() {
        for text in [KEY.to_owned(), format!("'{KEY}'"), format!("\u{feff}{KEY} \r")] {
            assert_eq!(normalize_key(&text).expose_secret(), KEY, "{text:?}");
        }
    }
}
