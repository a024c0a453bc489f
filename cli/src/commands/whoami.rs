//! `whoami`: says who a token is, what it may do, and which grants have given that.

use message_hub_client::Call;
use secrecy::ExposeSecret as _;
use serde_json::Value;

use crate::Failure;
use crate::args::ClientArgs;
use crate::commands::dev::discovery;
use crate::output::{self, Column};

const FIELDS: &[Column] = &[
    ("subject", "/subject"),
    ("identity", "/identity"),
    ("name", "/name"),
    ("groups", "/groups"),
    ("service", "/service"),
    ("scopes", "/scopes"),
    ("manages", "/manages"),
    ("token id", "/token_id"),
];
const GRANTS: &[Column] = &[
    ("GRANT OF", "/issuer"),
    ("SUBJECT", "/subject"),
    ("GROUP", "/group"),
    ("SERVICE", "/service"),
    ("SCOPES", "/scopes"),
    ("MANAGES", "/manages"),
];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only print the token that commands send, for use with another program such as curl.
    #[arg(long)]
    show_token: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    if args.show_token {
        return show_token(&args.client).await;
    }

    let body = args.client.client()?.send(Call::get("/api/v1/session")).await?.body;
    let output = args.client.output();
    if !output.is_table() {
        return output.raw(&body);
    }

    let session = output::parse(&body)?;
    output::print_item(&session, FIELDS)?;
    if session.get("grants").is_some() {
        output::print_list(&session, "/grants", GRANTS)?;
    }
    if let Some(claims) = session["claims"].as_object() {
        let text = |value: &Value| {
            output::one_line(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        };
        let rows = claims.iter().map(|(name, value)| vec![output::one_line(name), text(value)]);
        output::nested_table(["CLAIM", "VALUE"], rows.collect())?;
    }

    if let Some(reason) = session["no_grant_reason"].as_str() {
        output::note(reason);
    } else if session["needs_token"] == false {
        output::note("this hub needs no token");
    }
    Ok(())
}

async fn show_token(client: &ClientArgs) -> Result<(), Failure> {
    let token = client.token().await?.ok_or_else(|| {
        let reason = discovery::stale_file_remedy().unwrap_or_else(|| {
            "none is configured, and none comes from a running `dev` or from `login`".to_owned()
        });
        Failure::failed(anyhow::anyhow!("there is no token: {reason}"))
    })?;
    client.output().text("token", token.expose_secret())
}
