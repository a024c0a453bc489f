//! `whoami`: says who a token is, what it may do, and which grants have given that.

use hub_types::session::{GrantView, SessionView};
use hub_types::shell::one_line;
use message_hub_client::{Call, Client, Error};
use secrecy::ExposeSecret as _;
use serde_json::Value;

use crate::Failure;
use crate::args::ClientArgs;
use crate::commands::dev::discovery;
use crate::output::{self, Column, joined, optional};

const PATH: &str = "/api/v1/session";

const FIELDS: &[Column<SessionView>] = &[
    ("subject", |session| session.subject.clone()),
    ("identity", |session| optional(session.identity.as_ref())),
    ("name", |session| optional(session.name.as_ref())),
    ("groups", |session| joined(&session.groups)),
    ("service", |session| optional(session.service.as_ref())),
    ("scopes", |session| joined(&session.scopes)),
    ("manages", |session| joined(&session.manages)),
    ("token id", |session| optional(session.token_id.as_ref())),
];
const GRANTS: &[Column<GrantView>] = &[
    ("GRANT OF", |grant| grant.issuer.clone()),
    ("SUBJECT", |grant| optional(grant.subject.as_ref())),
    ("GROUP", |grant| optional(grant.group.as_ref())),
    ("SERVICE", |grant| optional(grant.service.as_ref())),
    ("SCOPES", |grant| joined(&grant.scopes)),
    ("MANAGES", |grant| joined(&grant.manages)),
];
const CLAIMS: &[Column<(String, Value)>] = &[
    ("CLAIM", |(name, _)| one_line(name)),
    ("VALUE", |(_, value)| one_line(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))),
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

    let response = args.client.client()?.send(Call::get(PATH)).await?;
    let output = args.client.output();
    if !output.is_table() {
        return output.raw(&response.body);
    }

    let session: SessionView = response.json()?;
    output::print_item(&session, FIELDS)?;
    output::print_list(&session.grants, GRANTS)?;
    if let Some(Value::Object(claims)) = session.claims {
        output::print_list(&Vec::from_iter(claims), CLAIMS)?;
    }

    if let Some(reason) = &session.no_grant_reason {
        output::note(reason);
    } else if !session.needs_token {
        output::note("this hub needs no token");
    }
    Ok(())
}

/// Who the client's token is, and what it may do.
pub(crate) async fn read_session(client: &Client) -> Result<SessionView, Error> {
    client.send(Call::get(PATH)).await?.json()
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
