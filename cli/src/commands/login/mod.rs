//! `login` and `logout`: get a token through the hub's single sign-on, and forget it.

mod loopback;
mod store;

use std::io::BufRead as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::anyhow;
use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hub_types::login::{CodeExchange, LoginEndpoint, LoginToken, PATH, START_PATH};
use hub_types::shell::{one_line, quote};
use message_hub_client::{Call, Client, source};
use serde_json::json;
pub(crate) use store::token_for;
use url::Url;

use self::loopback::Listener;
use super::token::unverified_claims;
use super::whoami;
use crate::args::ClientArgs;
use crate::{Failure, output};

/// As long as the console waits for the identity provider.
const BROWSER_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  message-hub login --url https://hub.example.com\n\nLater commands send the \
token to this address only, and only if they are given no other token. BROWSER names the program that opens the page."
)]
pub(crate) struct LoginArgs {
    /// Open no browser, and ask for a code instead: for a terminal on another machine than your browser.
    #[arg(long)]
    no_browser: bool,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct LogoutArgs {
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn login(args: LoginArgs) -> Result<(), Failure> {
    // An old token must not get in the way of a new one.
    let client = args.client.client()?.with_token_lookup(|_| Ok(None));
    let hub = sign_on_address(&client).await?;
    let client = client.only(hub.clone());
    let origin = store::origin(&hub);

    let mut random = [0; 32];
    source::fill(&mut random).map_err(Failure::failed)?;
    let secret = URL_SAFE_NO_PAD.encode(random);
    let challenge = URL_SAFE_NO_PAD.encode(digest::digest(&digest::SHA256, secret.as_bytes()));

    let start = format!("{origin}{START_PATH}?challenge={challenge}");
    let code = if args.no_browser {
        ask_for_code(&start, &challenge)?
    } else {
        await_code(&start, challenge).await?
    };

    // This hub could have sent the browser on to another one, to get that one's code (RFC 9207).
    let issuer = unverified_claims(&code).map(|claims| claims["iss"].clone()).unwrap_or_default();
    if issuer != *origin {
        return Err(Failure::failed(anyhow!("the browser has signed in at {issuer}, and not at {origin}")));
    }

    let exchange = Call::post(PATH).json(json!(CodeExchange { code, secret }).to_string());
    let LoginToken { token } = client.send(exchange).await?.json()?;
    store::replace(&hub, Some(token)).map_err(Failure::failed)?;

    let session = whoami::read_session(&client.with_token_lookup(token_for)).await?;
    let name = session.name.or(session.identity).unwrap_or_default();
    output::note(&format!("logged in to {origin} as {}", one_line(&name)));
    if args.client.has_own_token()? {
        output::note(
            "warning: commands prefer the token of --token, MESSAGE_HUB_TOKEN, a token file or a context",
        );
    }
    Ok(())
}

pub(crate) fn logout(args: &LogoutArgs) -> Result<(), Failure> {
    let client = args.client.client()?;
    let mut was_stored = false;
    for url in client.urls() {
        was_stored |= store::replace(url, None).map_err(Failure::failed)?;
    }

    let origins: Vec<_> = client.urls().iter().map(store::origin).collect();
    let what = if was_stored { "logged out of" } else { "no login was stored for" };
    output::note(&format!("{what} {}", origins.join(", ")));
    Ok(())
}

/// What helps if the hub has refused a stored token.
pub(crate) fn remedy() -> Option<String> {
    Some(format!("log in again: message-hub login --url {}", quote(store::USED_ORIGIN.get()?)))
}

/// The one of the client's addresses at which people sign in.
async fn sign_on_address(client: &Client) -> Result<Url, Failure> {
    let LoginEndpoint { origin } = match client.send(Call::get(PATH)).await {
        Err(error) if error.problem().is_some_and(|problem| problem.status == 404) => {
            let text = "this hub has no single sign-on for the command line: it needs the console and the \
                        settings [ui.sso]";
            return Err(Failure::failed(anyhow!(text)));
        }
        response => response?.json()?,
    };

    // A token goes only to the address that it was made for.
    let hub = client.urls().iter().find(|url| store::origin(url) == origin).cloned();
    hub.ok_or_else(|| {
        let origin = quote(&one_line(&origin));
        Failure::Usage(format!(
            "people sign in to this hub at another address: message-hub login --url {origin}"
        ))
    })
}

async fn await_code(start: &str, challenge: String) -> Result<String, Failure> {
    let listener = Listener::bind().await.map_err(Failure::failed)?;
    let address = format!("{start}&port={}", listener.port().map_err(Failure::failed)?);
    output::note(&format!("sign in at this address, in a browser on this machine:\n{address}"));
    if let Err(error) = open_browser(&address) {
        output::note(&format!(
            "no browser could be opened ({error}); if this machine has none, add --no-browser"
        ));
    }

    let code = tokio::time::timeout(BROWSER_TIMEOUT, listener.receive(challenge)).await;
    code.map_err(|_| Failure::failed(anyhow!("nobody has signed in within ten minutes")))?
        .map_err(Failure::failed)
}

fn open_browser(address: &str) -> std::io::Result<()> {
    let default = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let program =
        std::env::var_os("BROWSER").filter(|name| !name.is_empty()).unwrap_or_else(|| default.into());

    // It may run until its window is closed, so nothing waits for it.
    let mut command = Command::new(program);
    command.arg(address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)
}

fn ask_for_code(start: &str, challenge: &str) -> Result<String, Failure> {
    output::note(&format!("sign in at this address, in any browser:\n{start}\nthen paste the code here:"));
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).map_err(Failure::failed)?;

    let code = line.trim();
    if !is_code_for(code, challenge) {
        return Err(Failure::Usage("this is not the whole code of this login: begin again".to_owned()));
    }
    Ok(code.to_owned())
}

/// A code repeats the challenge, which so does the work of OAuth's `state`. Only the hub can check the rest.
fn is_code_for(code: &str, challenge: &str) -> bool {
    unverified_claims(code).is_some_and(|claims| claims["challenge"] == challenge)
}
