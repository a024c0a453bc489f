//! `overview`: shows what is wrong anywhere in the hub, and the next step for each problem.

use hub_types::overview::{Finding, OverviewView};
use message_hub_client::Call;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::Failure;
use crate::args::ClientArgs;
use crate::output::{self, Column, optional};

/// Show what is wrong, and the next step.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    client: ClientArgs,
}

const FINDINGS: &[Column<Finding>] = &[
    ("SEVERITY", |finding| finding.severity.clone()),
    ("FINDING", |finding| finding.explanation.clone()),
    ("MESSAGES", |finding| finding.messages.to_string()),
    ("SINCE", |finding| optional(finding.since)),
    ("NEXT STEP", |finding| optional(finding.action.as_ref())),
];

/// The findings of an overview as the hub sent them, in the form of every other list.
#[derive(Deserialize, Serialize)]
struct FindingPage {
    #[serde(rename(deserialize = "findings"))]
    items: Box<RawValue>,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let response = args.client.client()?.send(Call::get("/api/v1/overview")).await?;
    if response.json::<OverviewView>()?.findings.is_empty() {
        output::note("all is well");
    }

    let page = serde_json::to_vec(&response.json::<FindingPage>()?).map_err(Failure::failed)?;
    args.client.output().page(&page.into(), FINDINGS)
}
