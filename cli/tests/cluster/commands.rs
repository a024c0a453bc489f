//! The command line against a real node.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_node_workers::clock::SystemTimeSource;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;

use crate::support::user::User;
use crate::support::{Http, Receiver, TestNode, single_node, until};

impl User<'_> {
    /// Receives the next message of `printer`; its id and its content.
    async fn receive(&self) -> anyhow::Result<(String, Value)> {
        let received = self.succeed("messages receive printer --max 10 --wait 1m").await?;
        let Some([message]) = received["messages"].as_array().map(Vec::as_slice) else {
            anyhow::bail!("not one message: {received}")
        };
        Ok((message["id"].as_str().context("no id")?.to_owned(), message["content"].clone()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_sent_once_however_often_it_is_tried() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let send = "messages send --sender tester --type row.made --file rows.csv";
    let rows = "\u{feff}target;content.name;;\r\ntarget;Ada;;\r\ntraget;Bo;;\r\n;;;\r\ntarget;Ada;;\r\n";
    std::fs::write(folder.path().join("rows.csv"), rows)?;
    let (exit, report) = user.run(send).await?;
    ensure!(exit == Some(6), "{exit:?}: {report}");
    assert_eq!((&report["sent"], &report["refused"]), (&json!(2), &json!(1)), "{report}");
    assert_eq!(
        (&report["refusals"][0]["line"], &report["refusals"][0]["problem"]["code"]),
        (&json!(3), &json!("HUB-1202"))
    );

    std::fs::write(folder.path().join("rows.csv"), rows.replace("traget", "target"))?;
    let (exit, report) = user.run(&format!("{send} --resume")).await?;
    ensure!(exit == Some(0), "{exit:?}: {report}");
    assert_eq!(
        (&report["sent"], &report["sent_before"], &report["refused"]),
        (&json!(1), &json!(2), &json!(0))
    );
    until("delivered", || async {
        ensure!(receiver.received().len() == 3, "{:?}", receiver.received());
        Ok(())
    })
    .await?;

    let lines: String = (0..2_500).map(|number| format!("{{\"content\":{number}}}\n")).collect();
    std::fs::write(folder.path().join("many.jsonl"), lines)?;
    let many = "messages send --sender tester --type t --target later --allow-unregistered --file many.jsonl";
    let (exit, report) = user.run(many).await?;
    assert_eq!((exit, &report["sent"]), (Some(0), &json!(2_500)), "{report}");

    // All is sent, though nobody reads what the command prints.
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    let again = format!("{many} --idempotency-key again");
    let mut unread = user.command(&format!("{again} --output jsonl"));
    let status = unread.env("MESSAGE_HUB_URL", user.url).stdout(writer).status().await?;
    ensure!(status.success(), "{status}");
    let (exit, report) = user.run(&format!("{again} --resume")).await?;
    assert_eq!((exit, &report["sent_before"]), (Some(0), &json!(2_500)), "{report}");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_followed_and_sent_again() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let id = http.send(&node.url, "target", 7).await?;
    let watched = user.command(&format!("messages watch {id} --url {}", node.url)).output().await?;
    ensure!(watched.status.success(), "{watched:?}");
    let shown = String::from_utf8(watched.stdout)?;
    ensure!(shown.lines().last().is_some_and(|line| line.contains("delivered")), "{shown}");

    let replayed = user.command(&format!("dead-letters replay {id} --url {}", node.url)).output().await?;
    let stderr = String::from_utf8(replayed.stderr)?;
    ensure!(stderr.contains(&format!("use `message-hub messages resend {id}`")), "{stderr}");
    assert_eq!((replayed.status.code(), &*replayed.stdout), (Some(3), &b""[..]), "{stderr}");

    let (exit, again) = user.run(&format!("messages resend {id}")).await?;
    let again = again["id"].as_str().context("no new id")?;
    ensure!(exit == Some(0) && again != id, "{exit:?}: {again}");
    let delivered = http.wait_delivered(&node.url, again).await?;
    assert_eq!(
        (&delivered["metadata"]["resent_from"], &delivered["content"]),
        (&json!(id), &json!({"number": 7}))
    );

    let (_, waiting) =
        user.run("messages send --sender a --target target --type t --content 1 --delay 1h").await?;
    let waiting = waiting["id"].as_str().context("no id")?;
    assert_eq!(user.run(&format!("messages resend {waiting}")).await?.0, Some(3));
    user.run(&format!("messages cancel {waiting}")).await?;
    assert_eq!(
        user.command(&format!("messages watch {waiting} --url {}", node.url)).status().await?.code(),
        Some(1)
    );

    let (exit, rotated) = user.run("services secret rotate target").await?;
    ensure!(exit == Some(0) && rotated["secret"].is_string(), "{exit:?}: {rotated}");
    ensure!(rotated["previous_valid_until"].is_string(), "{rotated}");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_context_leads_to_its_cluster_and_the_shell_knows_its_names() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let added = user.command(&format!("context add here --url {}", node.url)).status().await?;
    ensure!(added.success(), "{added}");
    let listed = user.command("services list --context here --output json").output().await?;
    ensure!(String::from_utf8(listed.stdout)?.contains("\"target\""), "the context was not used");
    // A variable that is still set does not lead a named context to another cluster.
    let list = async |words: &str| {
        user.command(words)
            .env("MESSAGE_HUB_URL", &receiver.url)
            .status()
            .await
            .map(|status| status.success())
    };
    ensure!(list("services list --context here").await?, "MESSAGE_HUB_URL came before --context");
    ensure!(user.command("context use here").status().await?.success(), "not used");
    ensure!(!list("services list").await?, "the context in use came before MESSAGE_HUB_URL");
    // As bash asks for the name after `services get`. The warning that --url overrides the context is not for
    // the prompt.
    for (more, index) in [(String::new(), "3"), (format!("--context here --url {} ", node.url), "7")] {
        let mut asked = user.command(&format!("-- message-hub services get {more}ta"));
        asked.env("MESSAGE_HUB_COMPLETE", "bash").env("_CLAP_COMPLETE_INDEX", index);
        let output = asked.output().await?;
        assert_eq!(String::from_utf8(output.stdout)?.trim(), "target");
        assert_eq!(String::from_utf8(output.stderr)?, "");
    }
    ensure!(user.command("context remove here").status().await?.success(), "not removed");
    assert_eq!(user.command("services list --context here").status().await?.code(), Some(2));
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_that_match_are_sent_again_after_a_question() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    ensure!(user.run("cluster upgrade --finish").await?.0 == Some(0), "not finished");
    let at = |path: &str| json!({"name": "target", "url": receiver.url, "delivery": {"path": path}});
    let register = format!("{}/api/v1/services/register", node.url);
    http.post(&register, at("/refuse")).await?;
    for number in 0..30 {
        http.send(&node.url, "target", number).await?;
    }
    until("dead", || async {
        let (exit, shown) = user.run("dead-letters replay --service target --error 422 --dry-run").await?;
        ensure!(exit == Some(0) && shown["matched"] == 30, "{exit:?}: {shown}");
        Ok(())
    })
    .await?;
    http.post(&register, at("/messages")).await?;

    let replay = "dead-letters replay --service target --error 422 --rate 20";
    assert_eq!(user.run(replay).await?, (Some(2), Value::Null), "nobody can be asked");
    let (exit, job) = user.run(&format!("{replay} --yes --reason repaired")).await?;
    assert_eq!((exit, &job["done"], &job["status"]), (Some(0), &json!(30), &json!("finished")), "{job}");
    until("delivered", || async {
        ensure!(receiver.received().len() == 30, "{} were", receiver.received().len());
        Ok(())
    })
    .await?;
    let (_, jobs) = user.run("dead-letters jobs").await?;
    assert_eq!((&jobs["items"][0]["reason"], &jobs["items"][0]["id"]), (&json!("repaired"), &job["id"]));

    let (exit, job) = user.run("messages resend --service target --since 1h --yes").await?;
    assert_eq!((exit, &job["done"]), (Some(0), &json!(30)), "{job}");
    until("delivered again", || async {
        let seen = receiver.received();
        let again = seen.iter().filter(|message| message["metadata"]["resent_from"].is_string()).count();
        ensure!((seen.len(), again) == (60, 30), "{} and {again}", seen.len());
        Ok(())
    })
    .await?;
    assert_eq!(user.succeed("messages cancel --service target --yes").await?["matched"], 0);
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_keeps_the_settings_that_the_command_does_not_name() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let body = json!({
        "name": "target", "url": receiver.url, "retry": {"cap_ms": 5000}, "metadata": {"team": "a"},
        "delivery": {"path": "/in", "headers": {"x-api-key": "k"}},
    });
    let (status, answer) = http.post(&format!("{}/api/v1/services/register", node.url), body).await?;
    ensure!(status.is_success(), "{status}: {answer}");

    let (exit, report) = user.run(&format!("services register target {} --health-tcp", receiver.url)).await?;
    let service = &report["service"];
    ensure!(exit == Some(0) && service["health_check"]["kind"] == "tcp", "{exit:?}: {report}");
    assert_eq!(service["delivery"]["headers"], json!({"x-api-key": "k"}));
    assert_eq!((&service["retry"]["cap_ms"], &service["metadata"]), (&json!(5000), &json!({"team": "a"})));
    assert_eq!(service["delivery"]["path"], "/in");
    node.stop().await;
    Ok(())
}

/// The names of all services.
async fn services(http: &Http, url: &str) -> anyhow::Result<Vec<String>> {
    let (_, services) = http.get(&format!("{url}/api/v1/services")).await?;
    let names = services["items"].as_array().context("no list")?.iter();
    Ok(names.filter_map(|one| one["name"].as_str().map(ToOwned::to_owned)).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_measurement_leaves_only_services_whose_messages_wait() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let load = format!("--clients 2 --duration 200ms --warm-up 0s --url {}", node.url);
    let left = async |what: &str| {
        let output = user.command(&format!("bench {what} {load}")).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok::<_, anyhow::Error>((services(&http, user.url).await?, String::from_utf8(output.stderr)?))
    };
    for what in ["control", "messages --targets 2", "transactions"] {
        let (names, stderr) = left(what).await?;
        assert_eq!(names, ["target"], "{what}: {stderr}");
    }
    let (names, stderr) = left("messages --targets 1 --deliver off").await?;
    assert_eq!(names, ["bench-0", "target"], "{stderr}");
    ensure!(stderr.contains("message-hub services deregister bench-0 --drain"), "{stderr}");
    node.stop().await;
    Ok(())
}

/// Begins a measurement, and waits until it has registered a service.
async fn start_bench(user: &User<'_>, http: &Http, what: &str) -> anyhow::Result<Child> {
    let mut command = user.command(&format!("bench {what} --clients 1 --url {}", user.url));
    let child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    until("registered", || async {
        let names = services(http, user.url).await?;
        ensure!(names.iter().any(|name| name.starts_with("bench-")), "{names:?}");
        Ok(())
    })
    .await?;
    Ok(child)
}

fn signal(child: &Child, signal: Signal) -> anyhow::Result<()> {
    let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("it has ended")?;
    Ok(kill_process(pid, signal)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_measurement_removes_its_services() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    for (what, by) in [
        ("control --duration 600s", Signal::INT),
        ("messages --rate 50 --duration 600s", Signal::TERM),
        ("isolation --targets 2 --rate 50 --round 600s", Signal::INT),
    ] {
        let child = start_bench(&user, &http, what).await?;
        signal(&child, by)?;
        let output = child.wait_with_output().await?;
        assert_eq!(output.status.code(), Some(1), "{what}: {output:?}");
        assert_eq!(services(&http, user.url).await?, ["target"], "{what}: {output:?}");
    }
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_signal_ends_a_measurement_at_once() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let mut child = start_bench(&user, &http, "messages --targets 1 --rate 10 --duration 600s").await?;
    // While this message waits for its time, its service cannot be removed.
    let later = json!({
        "sender_service": "tester", "target_service": "bench-0", "message_type": "t", "content": 1, "delay_seconds": 3600,
    });
    let (status, answer) = http.post(&format!("{}/api/v1/messages", node.url), later).await?;
    ensure!(status.is_success(), "{status}: {answer}");

    signal(&child, Signal::INT)?;
    let mut lines = BufReader::new(child.stderr.take().context("no stderr")?).lines();
    while !lines.next_line().await?.context("it has ended")?.contains("Ctrl+C again") {}
    signal(&child, Signal::INT)?;
    // On its own, it would go on for ten seconds.
    let status = tokio::time::timeout(Duration::from_secs(5), child.wait()).await.context("it goes on")??;
    assert_eq!(status.code(), Some(1));
    let mut stderr = String::new();
    while let Some(line) = lines.next_line().await? {
        stderr.push_str(&line);
    }
    ensure!(stderr.contains("message-hub services deregister bench-0 --drain"), "{stderr}");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyed_file_keeps_its_order_though_the_backlog_is_too_small_for_it() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut node = TestNode::start(&folder.path().join("data"), &[("messages.backlog_limit", "4")]).await?;
    node.ready(&Http::new()).await?;
    let user = User { home: folder.path(), url: &node.url };
    user.succeed("services register printer --mode pull").await?;
    let lines: String = (0..6).map(|number| format!("{{\"content\":{number}}}\n")).collect();
    std::fs::write(folder.path().join("pages.jsonl"), lines)?;
    let send = user.succeed(
        "messages send --sender tester --type t --target printer --ordering-key k --file pages.jsonl",
    );
    let consume = async {
        for number in 0..6 {
            let (id, content) = user.receive().await?;
            assert_eq!(content, number);
            user.succeed(&format!("messages ack {id}")).await?;
        }
        Ok(())
    };
    assert_eq!(tokio::try_join!(send, consume)?.0["sent"], 6);
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_order_and_replies_survive_a_backup() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut node = TestNode::start(&folder.path().join("data"), &[]).await?;
    node.ready(&Http::new()).await?;
    let user = User { home: folder.path(), url: &node.url };
    user.succeed("services register printer --mode pull").await?;
    user.succeed("topics create orders").await?;
    user.succeed("topics subscribe orders printer --type order.*").await?;
    let (exit, _) =
        user.run("messages send --sender tester --target printer --type t --content 0 --wait 1s").await?;
    assert_eq!(exit, Some(4), "nobody has replied yet");
    let (request, _) = user.receive().await?;
    user.succeed(&format!("messages ack {request} --reply 42")).await?;
    user.succeed("services pause orders").await?;
    for (number, kind) in ["order.placed", "other", "order.paid"].into_iter().enumerate() {
        user.succeed(&format!(
            "messages send --sender tester --topic orders --ordering-key k --type {kind} --content {number}"
        ))
        .await?;
    }
    user.succeed("backup save hub.backup").await?;
    ensure!(user.command("backup restore hub.backup --data restored").output().await?.status.success());
    node.stop().await;

    let mut node = TestNode::start(&folder.path().join("restored"), &[]).await?;
    node.ready(&Http::new()).await?;
    let user = User { home: folder.path(), url: &node.url };
    user.succeed("cluster resume").await?;
    user.succeed("services resume orders").await?;
    assert_eq!(user.succeed(&format!("messages get {request}")).await?["reply"]["body"], 42);
    for number in [0, 2] {
        let (id, content) = user.receive().await?;
        assert_eq!(content, number);
        user.succeed(&format!("messages extend {id} --attempt 1 --lease 1h")).await?;
        assert_eq!(
            user.succeed(&format!("messages nack {id} --attempt 1 --reject")).await?["status"],
            "dead_letter"
        );
    }
    node.stop().await;
    Ok(())
}
