//! `whoami`: says who a token is, what it may do, and which grants have given that.

use message_hub_client::Call;

use super::Failure;
use super::args::ClientArgs;
use super::output::{self, Column};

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
pub(super) struct Args {
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let body = args.client.client()?.send(Call::get("/api/v1/session")).await?.body;
    let output = args.client.output();
    if !output.is_table() {
        return output.raw(&body);
    }

    let session = output::parse(&body)?;
    output::print_item(&session, FIELDS)?;
    if session.get("grants").is_some() {
        return output::print_list(&session, "/grants", GRANTS);
    }

    if session.get("identity").is_some() {
        output::note("no entry of auth.grants names this subject or one of its groups, so it may do nothing");
    } else if session["needs_token"] == false {
        output::note("this hub needs no token");
    }
    Ok(())
}
