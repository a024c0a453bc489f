//! The transactions.

use askama::Template;
use axum::http::Method;
use hub_types::cluster::ClusterView;
use hub_types::command;
use hub_types::transaction::{BranchView, TransactionPage, TransactionView};
use serde_json::json;

use crate::api::Problem;
use crate::button::Button;
use crate::html::{self, Badge};
use crate::link::{self, path_segment};
use crate::list::List;
use crate::page::Page;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{text, time};

#[derive(Template)]
#[template(path = "transactions.html")]
struct TransactionList<'a> {
    me: &'a Viewer,
    list: &'a List,
    transactions: TransactionPage,
    /// The cluster was restored from a backup, and has not been resumed.
    is_restored: bool,
}

pub(crate) async fn list(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let names = ["status", "participant", "stuck"];
    let (list, transactions) =
        List::read::<TransactionPage>(&request, "/api/v1/transactions", &names, &[]).await?;
    let cluster: Option<ClusterView> =
        request.get_if(transactions.pause.is_some(), "/api/v1/cluster").await?;

    let is_restored = cluster.is_some_and(|cluster| cluster.standstill.is_some());
    let [status, participant, stuck] = names.map(|name| list.asked(name));
    Ok(Page::new("Transactions", &TransactionList { me: &me, list: &list, transactions, is_restored })
        .api_path(&list.api_path)
        .command(command::transactions_list(status, participant, if stuck == "true" { stuck } else { "" })))
}

impl TransactionList<'_> {
    fn resume_button(&self) -> Button<'_> {
        Button::new(self.me, "resume", "Resume transactions")
            .allowed(self.me.has("cluster:admin"))
            .call(Method::POST, "/transactions/resume")
            .command(command::transactions_resume())
            .tone("main")
            .then("/ui/transactions")
    }
}

#[derive(Template)]
#[template(path = "transaction.html")]
struct TransactionDetail<'a> {
    me: &'a Viewer,
    transaction: TransactionView,
}

pub(crate) async fn detail(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let id = request.last_segment();
    let api_path = format!("/api/v1/transactions/{}", path_segment(&id));
    let transaction = request.get(&api_path).await?;

    Ok(Page::new(format!("Transaction {id}"), &TransactionDetail { me: &me, transaction })
        .api_path(api_path)
        .command(command::transactions_show(id)))
}

impl TransactionDetail<'_> {
    fn is_committed(&self) -> bool {
        self.transaction.outcome.as_deref() == Some("committed")
    }

    /// The services that did not follow the decision.
    fn split_services(&self) -> Vec<&str> {
        let split = self.transaction.participants.iter().filter(|branch| is_split(branch));
        split.map(|branch| branch.service.as_str()).collect()
    }

    fn button(&self, id: &str, label: &str, call: &str) -> Button<'_> {
        let path = format!("/transactions/{}", self.transaction.id);
        Button::new(self.me, id, label)
            .call(Method::POST, format!("{path}/{call}"))
            .then(format!("/ui{path}"))
    }

    fn decision_buttons(&self) -> [Button<'_>; 2] {
        let id = self.transaction.id;
        let commit = self
            .button("commit", "Commit", "commit")
            .command(command::transactions_commit(id))
            .confirm("All participants make their changes, and the messages go out.");
        let rollback = self
            .button("rollback", "Roll back", "rollback")
            .command(command::transactions_rollback(id))
            .tone("danger")
            .confirm("No participant makes its change, and no message goes out.");
        [commit, rollback].map(|button| button.allowed(self.me.has("transactions cluster:admin")))
    }

    fn resolve_button(&self, branch: &BranchView, row: &usize) -> Button<'_> {
        self.button(
            &format!("resolve-{row}"),
            "Settled by hand",
            &format!("participants/{}/resolve", branch.id),
        )
        .allowed(self.me.has("cluster:admin"))
        .body_by_hand(json!({"note": "‹note›"}))
        .command(command::transactions_resolve(self.transaction.id, &branch.id, "‹note›"))
        .without_reason()
    }
}

fn is_split(branch: &BranchView) -> bool {
    matches!(branch.state.as_str(), "stuck" | "heuristic")
}

fn state(branch: &BranchView) -> Badge {
    if is_split(branch) {
        html::badge("did not follow", "bad")
    } else {
        html::badge(text::words(&branch.state), if branch.state == "done" { "good" } else { "" })
    }
}
