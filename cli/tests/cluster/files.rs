//! `messages send --file` against a real node: a file is sent whole and once, or the command names the line.

use std::process::Stdio;

use anyhow::{Context, ensure};
use hub_node_workers::clock::SystemTimeSource;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::support::user::User;
use crate::support::{Http, Receiver, single_node, until};

const SEND: &str = "messages send --sender tester --target target";

/// How a program saves the messages.
#[derive(Clone, Copy, Debug)]
struct Style {
    format: u8,
    line_end: &'static str,
    is_reordered: bool,
    is_utf16: bool,
    is_joined: bool,
}

fn style() -> impl Strategy<Value = Style> {
    (0..5_u8, prop::sample::select(&["\n", "\r\n", "\r"][..]), any::<[bool; 3]>()).prop_map(
        |(format, line_end, [is_reordered, is_utf16, is_joined])| Style {
            format,
            line_end,
            is_reordered,
            is_utf16,
            is_joined,
        },
    )
}

impl Style {
    /// One file. The note of the row `damaged` lacks its closing quote.
    fn text(self, notes: &[String], damaged: Option<usize>) -> String {
        let separator = [",", ";", "\t"].get(usize::from(self.format));
        let pair = |note: &str, name: &str| {
            if self.is_reordered { [name, note] } else { [note, name] }.join(separator.unwrap_or(&", "))
        };
        let row = |(index, note): (usize, &String)| {
            let mut quoted = if separator.is_some() {
                format!("\"{}\"", note.replace('"', "\"\""))
            } else {
                json!(note).to_string()
            };
            if damaged == Some(index) {
                quoted.pop();
            }
            if separator.is_some() {
                pair(&quoted, "Ada")
            } else {
                format!(r#"{{"content":{{{}}}}}"#, pair(&format!(r#""note":{quoted}"#), r#""name":"Ada""#))
            }
        };
        let rows: Vec<String> = notes.iter().enumerate().map(row).collect();
        match self.format {
            3 => format!("\u{feff}\n{}\n", rows.join("\n")),
            4 => format!("\u{feff}[\n{}\n]\n", rows.join(",\n")),
            _ => format!("\u{feff}{}\n{}\n", pair("content.note", "content.name"), rows.join("\n")),
        }
    }

    fn save(self, notes: &[String], damaged: Option<usize>) -> Vec<u8> {
        let text = if self.is_joined && damaged.is_none() {
            notes.chunks(2).map(|part| self.text(part, None)).collect()
        } else {
            self.text(notes, damaged)
        };
        let text = text.replace('\n', self.line_end);
        if self.is_utf16 {
            text.encode_utf16().flat_map(u16::to_le_bytes).collect()
        } else {
            text.into_bytes()
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_names_its_line_and_its_corrected_copy_sends_only_the_rest() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let cases = (vec("[ab][,;\t\"\\\\ ä😀{\\]]{0,3}", 1..8), style(), style(), 0..8_usize);
    let mut runner = TestRunner::deterministic();
    for number in 0..40 {
        let case = cases.new_tree(&mut runner).map_err(|reason| anyhow::anyhow!("{reason}"))?.current();
        let (mut notes, first, second, damaged) = case.clone();
        let damaged = (damaged < notes.len()).then_some(damaged);
        let send = format!("{SEND} --type t{number} --file rows");
        std::fs::write(folder.path().join("rows"), first.save(&notes, damaged))?;
        let (exit, report) = user.run(&send).await?;
        assert_eq!(
            (exit == Some(0), &report["refusals"][0]["line"]),
            (damaged.is_none(), &json!(damaged.map(|row| row + 2))),
            "{case:?}: {report}"
        );
        std::fs::write(folder.path().join("rows"), second.save(&notes, None))?;
        assert_eq!(
            user.succeed(&format!("{send} --resume")).await?["sent_before"],
            report["sent"],
            "{case:?}"
        );

        let (_, page) = http.get(&format!("{}/api/v1/messages?message_type=t{number}", node.url)).await?;
        let mut stored: Vec<&Value> =
            page["items"].as_array().context("no list")?.iter().map(|item| &item["content"]).collect();
        stored.sort_by_key(|content| content["note"].as_str());
        notes.sort();
        assert_eq!(
            json!(stored),
            Value::from_iter(notes.iter().map(|note| json!({"name": "Ada", "note": note}))),
            "{case:?}"
        );
    }
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_another_file_has_sent_is_listed_and_no_success() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &Http::new(), &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };

    for (rows, option, expected) in [
        ("content.name\nAda\nBo\nCy\n", "", json!([0, 3, 0, []])),
        ("content.name\nDi\nBo\nEd\n", "", json!([6, 2, 1, [3]])),
        ("content.name\nDi\nBo\nEd\nFay\n", " --resume", json!([0, 1, 3, [2, 3, 4]])),
        // A key of its own proves the repeat.
        ("content.name,idempotency_key\nBo,k\n", "", json!([0, 1, 0, []])),
        ("content.name,idempotency_key\nBo,k\n", "", json!([0, 0, 1, []])),
    ] {
        std::fs::write(folder.path().join("rows"), rows)?;
        let (exit, report) = user.run(&format!("{SEND} --type t --file rows{option}")).await?;
        let found = json!([exit, report["sent"], report["sent_before"], report["skipped_lines"]]);
        assert_eq!(found, expected, "{rows}");
    }
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_whose_first_response_was_lost_is_not_reported_as_skipped() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &Http::new(), &receiver).await?;
    std::fs::write(folder.path().join("rows"), "content.name\nAda\n")?;

    // It passes a request on to the node, and hangs up when the response begins.
    let proxy = TcpListener::bind("127.0.0.1:0").await?;
    let urls = format!("http://{},{}", proxy.local_addr()?, node.url);
    let lose_response = async {
        let (mut caller, _) = proxy.accept().await?;
        let mut upstream = TcpStream::connect(node.url.trim_start_matches("http://")).await?;
        let (mut response, mut request) = upstream.split();
        tokio::select! {
            _ = tokio::io::copy(&mut caller, &mut request) => anyhow::bail!("the caller has hung up"),
            byte = response.read_u8() => Ok(byte?),
        }
    };
    let user = User { home: folder.path(), url: &urls };
    let send = format!("{SEND} --type t --file rows");
    let (_, report) = tokio::try_join!(lose_response, user.succeed(&send))?;

    assert_eq!((&report["sent_before"], &report["skipped_lines"]), (&json!(1), &json!([])), "{report}");
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_on_an_open_pipe_is_sent_and_a_signal_names_the_last_line() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &Http::new(), &receiver).await?;
    let user = User { home: folder.path(), url: &node.url };
    let mut command = user.command(&format!("{SEND} --type t --file - --url {}", node.url));
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut pipe = child.stdin.take().context("no pipe")?;
    pipe.write_all(b"content.a\nwhole\nincompl").await?;
    until("delivered", || async { receiver.received().pop().context("nothing yet") }).await?;
    kill_process(
        Pid::from_raw(child.id().context("it has ended")?.try_into()?).context("no id")?,
        Signal::TERM,
    )?;
    let output = child.wait_with_output().await?;
    ensure!(
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains("in line 2"),
        "{output:?}"
    );
    assert_eq!(receiver.received().len(), 1);
    node.stop().await;
    Ok(())
}
