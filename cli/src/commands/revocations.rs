//! `revocations`: revokes tokens, and lists and lifts revocations.

use clap::Subcommand;
use hub_core::time::Timestamp;
use hub_types::revocation::{RevocationInput, RevocationView};
use message_hub_client::{Call, push_query};
use serde_json::json;

use super::token;
use crate::args::ClientArgs;
use crate::output::{Column, optional};
use crate::pages::PageArgs;
use crate::time_args;
use crate::{Failure, arg_parsers, output};

const BASE: &str = "/api/v1/revocations";

const COLUMNS: &[Column<RevocationView>] = &[
    ("SUBJECT", |revocation| optional(revocation.subject.as_ref())),
    ("TOKEN", |revocation| optional(revocation.token_id.as_ref())),
    ("REVOKED", |revocation| revocation.revoked_at.to_string()),
    ("BY", |revocation| revocation.by.clone()),
    ("REASON", |revocation| optional(revocation.reason.as_ref())),
];
const FIELDS: &[Column<RevocationView>] = &[
    ("subject", |revocation| optional(revocation.subject.as_ref())),
    ("token", |revocation| optional(revocation.token_id.as_ref())),
    ("revoked", |revocation| revocation.revoked_at.to_string()),
];

/// Revoke tokens.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Revoke one token, or all tokens of a subject that were issued until now.
    Add {
        #[command(flatten)]
        revocation: RevocationArgs,
        /// Only the subject's tokens issued until this time (RFC 3339), to repeat a revocation after a
        /// restore.
        #[arg(long, value_name = "TIME", conflicts_with_all = ["token_id", "file"], value_parser = time_args::parse_timestamp)]
        issued_until: Option<Timestamp>,
    },
    /// List revocations.
    List(PageArgs),
    /// Make revoked tokens valid again.
    Lift(RevocationArgs),
}

#[derive(Debug, clap::Args)]
struct RevocationArgs {
    #[command(flatten)]
    tokens: TokenSelection,
    /// Why, for the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct TokenSelection {
    /// The tokens of this service, or with this `sub`. For one of auth.issuers, write the person's address,
    /// or ISSUER#SUB.
    #[arg(long, value_name = "NAME")]
    subject: Option<String>,
    /// The token with this `jti`.
    #[arg(long, value_name = "ID")]
    token_id: Option<String>,
    /// The token in this file; - reads standard input.
    #[arg(long, value_name = "FILE|-", value_hint = clap::ValueHint::FilePath)]
    file: Option<String>,
}

impl TokenSelection {
    fn input(self) -> Result<RevocationInput, Failure> {
        let in_file = self.file.as_deref().map(read_token_id).transpose()?;
        Ok(RevocationInput { token_id: in_file.or(self.token_id), subject: self.subject })
    }
}

fn read_token_id(file: &str) -> Result<String, Failure> {
    let text = arg_parsers::file_or_stdin(file)?;
    let claims = token::unverified_claims(&text).filter(|_| text.matches('.').count() == 2);
    let claims =
        claims.ok_or_else(|| Failure::Usage(format!("{file} must hold one token, and nothing else")))?;

    let subject = if token::is_from_provider(&text) {
        format!(
            "with the identity that `message-hub whoami --token-file {file}` shows, or else with its subject"
        )
    } else {
        claims["sub"].to_string()
    };
    let no_id = || Failure::Usage(format!("the token has no id (jti): use --subject {subject}"));
    claims["jti"].as_str().map(str::to_owned).ok_or_else(no_id)
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    let mut path = BASE.to_owned();

    match args.command {
        Command::Add { revocation: RevocationArgs { tokens, reason }, issued_until } => {
            if let Some(time) = issued_until {
                push_query(&mut path, "issued_until", &time.to_string());
            }
            let input = tokens.input()?;
            let call = Call::post(path).json(json!(input).to_string()).reason(reason);
            let response = client.send(call).await?;
            output.item(&response.body, FIELDS)?;

            for warning in response.json::<RevocationView>()?.warnings {
                output::note(&format!("warning: {warning}"));
            }
            Ok(())
        }
        Command::List(page) => {
            page.push(&mut path);
            output.page(&client.send(Call::get(path)).await?.body, COLUMNS)
        }
        Command::Lift(RevocationArgs { tokens, reason }) => {
            let RevocationInput { token_id, subject } = tokens.input()?;
            let field = if subject.is_some() { "subject" } else { "token_id" };
            let value = subject.or(token_id).unwrap_or_default();
            push_query(&mut path, field, &value);
            client.send(Call::delete(path).reason(reason)).await?;
            output::note(&format!("lifted the revocation of {value}"));
            Ok(())
        }
    }
}
