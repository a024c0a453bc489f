//! What an operator does with dead letters happens once, as it was chosen, and stops when told.

use std::process::Stdio;

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::support::user::User;
use crate::support::{Http, TestNode, shell, until};

/// A node with the pull service `crm`.
struct Crm {
    node: TestNode,
    http: Http,
    folder: TempDir,
}

impl Crm {
    async fn start() -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let node = TestNode::start(&folder.path().join("data"), &[]).await?;
        let crm = Self { node, http: Http::new(), folder };
        crm.node.ready(&crm.http).await?;

        crm.user().succeed("cluster upgrade --finish").await?;
        crm.user().succeed("services register crm --mode pull").await?;
        Ok(crm)
    }

    fn user(&self) -> User<'_> {
        User { home: self.folder.path(), url: &self.node.url }
    }

    async fn post(&self, path: &str, body: Value) -> anyhow::Result<Value> {
        let (status, body) = self.http.post(&format!("{}/api/v1/{path}", self.node.url), body).await?;
        ensure!(status.is_success(), "{path}: {status} {body}");
        Ok(body)
    }

    /// Sends a message, which the consumer rejects.
    async fn dead_letter(&self, ordering_key: Option<&str>) -> anyhow::Result<String> {
        let message = json!({
            "sender_service": "shop", "target_service": "crm", "message_type": "moved", "content": 1,
            "ordering_key": ordering_key,
        });
        self.post("messages", message).await?;
        let received = self.post("services/crm/receive", json!({"wait_seconds": 20})).await?;
        let id = received["messages"][0]["id"].as_str().context("nothing was received")?;
        self.post(&format!("messages/{id}/nack"), json!({"attempt": 1, "reject": true})).await?;
        Ok(id.to_owned())
    }

    async fn status(&self, id: &str) -> anyhow::Result<Value> {
        Ok(self.http.get(&format!("{}/api/v1/messages/{id}", self.node.url)).await?.1["status"].take())
    }

    /// Sends the signal to a command once it follows a job, and returns its exit code.
    async fn interrupt(&self, words: &str, signal: Signal) -> anyhow::Result<Option<i32>> {
        let mut command = self.user().command(&format!("{words} --url {}", self.node.url));
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut notes = BufReader::new(child.stderr.take().context("no pipe")?).lines();
        while !notes.next_line().await?.context("it follows no job")?.contains("following job") {}

        let id = child.id().context("it has ended")?;
        kill_process(Pid::from_raw(id.try_into()?).context("no id")?, signal)?;
        Ok(child.wait().await?.code())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupt_stops_only_the_job_that_the_command_has_begun() -> anyhow::Result<()> {
    let mut crm = Crm::start().await?;
    for _ in 0..40 {
        crm.dead_letter(None).await?;
    }
    let job = async |id: u32| crm.user().succeed(&format!("dead-letters jobs {id}")).await;

    crm.post("dead-letters/jobs", json!({"action": "replay", "filter": {}, "rate_per_second": 1})).await?;
    assert_eq!(crm.interrupt("dead-letters jobs 1 --follow", Signal::INT).await?, Some(4));

    for (id, signal) in [(2, Signal::INT), (3, Signal::TERM)] {
        assert_eq!(crm.interrupt("dead-letters discard --all --rate 1 --yes", signal).await?, Some(6));
        assert_eq!(job(id).await?["status"], "stopped");
    }
    assert_eq!(job(1).await?["status"], "running");
    crm.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_corrections_of_a_dead_letter_only_one_is_sent() -> anyhow::Result<()> {
    let mut crm = Crm::start().await?;
    let id = crm.dead_letter(None).await?;
    let shown = crm.user().succeed(&format!("messages get {id}")).await?;
    let command = shown["waiting_for"]["action"].as_str().context("no command")?;

    let (one, other) = tokio::join!(shell(command, &crm.node.url), shell(command, &crm.node.url));

    ensure!(one.is_ok() != other.is_ok(), "{one:?}, {other:?}");
    assert_eq!(crm.status(&id).await?, "discarded");
    let received = crm.post("services/crm/receive", json!({"max": 10, "wait_seconds": 20})).await?;
    assert_eq!(received["messages"].as_array().map(Vec::len), Some(1), "{received}");
    crm.node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_out_of_order_is_refused_until_it_is_chosen() -> anyhow::Result<()> {
    let mut crm = Crm::start().await?;
    let keyed = crm.dead_letter(Some("ada")).await?;
    let plain = crm.dead_letter(None).await?;
    until("both are listed", async || {
        let preview = crm.user().succeed("dead-letters replay --all --dry-run").await?;
        ensure!(preview["matched"] == 2 && preview["out_of_order"] == 1, "{preview}");
        Ok(())
    })
    .await?;

    for (options, expected) in [
        (keyed.clone(), json!([3, "dead_letter", "dead_letter"])),
        ("--all --yes".to_owned(), json!([3, "dead_letter", "dead_letter"])),
        (format!("{keyed} --out-of-order skip"), json!([0, "dead_letter", "dead_letter"])),
        ("--all --yes --out-of-order skip".to_owned(), json!([0, "dead_letter", "pending"])),
        ("--all --yes --out-of-order send".to_owned(), json!([0, "pending", "pending"])),
    ] {
        let (exit, _) = crm.user().run(&format!("dead-letters replay {options}")).await?;
        assert_eq!(
            json!([exit, crm.status(&keyed).await?, crm.status(&plain).await?]),
            expected,
            "{options}"
        );
    }
    crm.node.stop().await;
    Ok(())
}
