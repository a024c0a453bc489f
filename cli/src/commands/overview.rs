//! `overview`: shows what is wrong anywhere in the hub, and the next step for each problem.

use message_hub_client::Call;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Failure;
use crate::args::ClientArgs;
use crate::output::{self, Column};

/// Show what is wrong, and the next step.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    client: ClientArgs,
}

const FINDINGS: &[Column] = &[
    ("SEVERITY", "/severity"),
    ("FINDING", "/explanation"),
    ("MESSAGES", "/messages"),
    ("SINCE", "/since"),
    ("NEXT STEP", "/action"),
];

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Overview {
        findings: Vec<Value>,
    }
    let Overview { findings } = args.client.client()?.send(Call::get("/api/v1/overview")).await?.json()?;
    if findings.is_empty() {
        output::note("all is well");
    }
    let page = json!({ "items": findings }).to_string();
    args.client.output().page(&page.into(), FINDINGS)
}
