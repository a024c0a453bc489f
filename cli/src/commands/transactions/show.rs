//! Prints transactions, and what to do next about them.

use hub_core::id::ServiceName;
use hub_types::enums::BranchState;
use hub_types::transaction::{
    BegunView, BranchView, DecidedView, PauseView, PausedView, SplitView, StepView, TransactionItem,
    TransactionPage, TransactionView,
};
use hyper::StatusCode;
use message_hub_client::{Answer, Client};

use crate::commands::cluster;
use crate::output::{self, Column, joined, json_cell, optional};
use crate::{Failure, Output, note, unregistered};

pub(super) const LIST: &[Column<TransactionItem>] = &[
    ("ID", |item| item.id.to_string()),
    ("STATUS", |item| item.status.clone()),
    ("BEGUN", |item| item.created_at.to_string()),
    ("EXPIRES", |item| optional(item.expires_at)),
    ("PARTICIPANTS", |item| joined(&item.participants)),
    ("STUCK", |item| joined(&item.stuck)),
    ("MESSAGES", |item| item.messages.to_string()),
    ("OWNER", |item| item.owner.clone()),
];

const ITEM: &[Column<TransactionView>] = &[
    ("id", |transaction| transaction.id.to_string()),
    ("status", |transaction| transaction.status.clone()),
    ("outcome", |transaction| optional(transaction.outcome.as_ref())),
    ("owner", |transaction| transaction.owner.clone()),
    ("expires", |transaction| optional(transaction.expires_at)),
    ("active for (s)", |transaction| transaction.timeout_seconds.to_string()),
    ("version", |transaction| transaction.version.to_string()),
    ("epoch", |transaction| transaction.epoch.to_string()),
    ("metadata", |transaction| json_cell(transaction.metadata.as_deref())),
    ("messages", |transaction| joined(&transaction.messages)),
];

const BRANCHES: &[Column<BranchView>] = &[
    ("BRANCH", |branch| branch.id.to_string()),
    ("SERVICE", |branch| branch.service.to_string()),
    ("VOTE", |branch| optional(branch.vote.as_ref())),
    ("STATE", |branch| plain_state(&branch.state).to_owned()),
    ("NOTE", |branch| optional(branch.note.as_ref())),
    ("WAITS FOR", |branch| optional(branch.waiting_for.as_ref().map(|wait| &wait.explanation))),
    ("UNTIL", |branch| optional(branch.waiting_for.as_ref().and_then(|wait| wait.until))),
    ("BY", |branch| optional(branch.resolved_by.as_ref())),
];

const TIMELINE: &[Column<StepView>] = &[
    ("AT", |step| step.at.to_string()),
    ("BECAME", |step| step.status.clone()),
    ("WHY", |step| optional(step.reason.as_ref())),
];

const BEGUN: &[Column<BegunView>] = &[
    ("id", |begun| begun.id.to_string()),
    ("status", |begun| begun.status.clone()),
    ("version", |begun| begun.version.to_string()),
    ("expires", |begun| optional(begun.expires_at)),
    ("messages", |begun| joined(&begun.messages)),
];

const DECIDED: &[Column<DecidedView>] = &[
    ("id", |decided| decided.id.to_string()),
    ("outcome", |decided| decided.outcome.clone()),
    ("status", |decided| decided.status.clone()),
];

pub(super) const RESOLVED: &[Column<BranchView>] =
    &[("id", |branch| branch.id.to_string()), ("state", |branch| branch.state.clone())];

const PAUSED: &[Column<PausedView>] = &[("paused", |view| view.paused.to_string())];

pub(super) async fn show_list(
    client: &Client,
    output: Output,
    participant: Option<&ServiceName>,
    response: &Answer,
) -> Result<(), Failure> {
    output.page(&response.body, LIST)?;
    unregistered::check_filter(client, response, participant).await;

    let page: TransactionPage = response.json()?;
    if let Some(PauseView { by, .. }) = page.pause {
        let first = if cluster::is_restored(client).await { "message-hub cluster resume, then " } else { "" };
        let (who, step) = match by.as_str() {
            // The hub then asks the participants for decisions that were lost.
            "recovery" | "restore" => (format!("a {by}"), "start their participants, then run"),
            _ => (by, "run"),
        };
        note(&format!(
            "{who} paused all transactions. To resume them, {step} {first}message-hub transactions resume"
        ));
    }
    Ok(())
}

pub(super) fn show_transaction(output: Output, response: &Answer) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(&response.body);
    }

    let transaction: TransactionView = response.json()?;
    output::print_item(&transaction, ITEM)?;
    output::print_list(&transaction.participants, BRANCHES)?;
    output::print_list(&transaction.timeline, TIMELINE)
}

/// The API calls a branch `heuristic` if it did the opposite of the decision.
fn plain_state(state: &str) -> &str {
    if state == BranchState::Heuristic.into_str() { "did not follow" } else { state }
}

pub(super) fn show_begun(output: Output, response: &Answer) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(&response.body);
    }

    let begun: BegunView = response.json()?;
    output::print_item(&begun, BEGUN)?;
    note(&how_to_end(&begun));
    Ok(())
}

fn how_to_end(BegunView { id, .. }: &BegunView) -> String {
    format!("to end it: message-hub transactions commit {id}, or rollback {id}")
}

pub(super) fn show_decision(output: Output, response: &Answer) -> Result<(), Failure> {
    if response.status == StatusCode::ACCEPTED {
        note("decided for good; the hub is still telling participants, however long that takes");
    }

    let DecidedView { id, not_followed, .. } = response.json()?;
    for SplitView { branch, service, note: reason, .. } in not_followed {
        note(&format!(
            "{service} did not follow the decision ({reason}): settle its part by hand, then run \
             message-hub transactions resolve {id} {branch} --note TEXT"
        ));
    }
    output.item(&response.body, DECIDED)
}

pub(super) fn show_pause(output: Output, response: &Answer) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(&response.body);
    }

    let view: PausedView = response.json()?;
    output::print_item(&view, PAUSED)?;
    if let Some(step) = how_to_resume(&view) {
        note(step);
    }
    Ok(())
}

fn how_to_resume(view: &PausedView) -> Option<&'static str> {
    view.paused.then_some("to resume all transactions: message-hub transactions resume")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_branch_that_did_the_opposite_is_shown_in_plain_words() {
        assert_eq!(["done", "heuristic"].map(plain_state), ["done", "did not follow"]);
    }

    #[test]
    fn what_was_begun_comes_with_its_end() {
        let id = "00000000-0001-8000-8000-000000000001";
        let begun = json!({"id": id, "status": "active", "version": 1, "epoch": 1});
        assert!(how_to_end(&serde_json::from_value(begun).unwrap()).contains(&format!("commit {id}")));

        assert!(how_to_resume(&PausedView { paused: true }).unwrap().ends_with("transactions resume"));
        assert_eq!(how_to_resume(&PausedView { paused: false }), None);
    }
}
