//! The load generator with real processes: it counts what it should, and notices a lost message.

use std::process::Command;

use serde_json::Value;

use crate::support::bench::report;

/// One node, a short load.
fn bench(arguments: &[&str]) -> anyhow::Result<(Option<i32>, Value)> {
    let short =
        ["messages", "--nodes", "1", "--clients", "8", "--duration", "1s", "--warm-up", "0s"].as_slice();
    report(&[short, arguments].concat())
}

#[test]
fn a_lost_delivery_is_seen() -> anyhow::Result<()> {
    let (exit, report) = bench(&["--self-check-drop", "--quiet", "15s"])?;
    assert_eq!((exit, &report["lost"]), (Some(1), &Value::from(1)), "{report}");
    let accepted = report["accepted"].as_u64().unwrap_or(0);
    assert!(accepted > 1 && report["delivered"] == accepted - 1, "{report}");
    assert_eq!(report["missing"].as_array().map(Vec::len), Some(1), "the lost one is named: {report}");
    Ok(())
}

#[test]
fn topics_order_pull_replies_and_sagas_are_measured_without_loss() -> anyhow::Result<()> {
    for subject in ["topic", "ordered", "pull", "batch --pull --size 150", "reply", "sagas"] {
        let arguments = format!("{subject} --nodes 1 --clients 4 --duration 1s --warm-up 0s");
        let (exit, report) = report(&arguments.split(' ').collect::<Vec<_>>())?;
        assert_eq!((exit, &report["lost"]), (Some(0), &Value::from(0)), "{subject}: {report}");
        assert!(report["delivered"].as_u64() > Some(0), "{subject}: {report}");
    }
    Ok(())
}

#[test]
fn a_receiver_with_few_workers_gets_a_little_more_than_it_can_take() -> anyhow::Result<()> {
    let (exit, report) = bench(&["--handler-time", "100ms", "--workers", "2"])?;
    assert_eq!((exit, &report["lost"]), (Some(0), &Value::from(0)), "{report}");
    assert_eq!(report["rate"], 25.0, "{report}");
    Ok(())
}

#[test]
fn what_is_not_delivered_is_found_in_the_store() -> anyhow::Result<()> {
    let (exit, report) = bench(&["--deliver", "off"])?;
    assert_eq!((exit, &report["lost"]), (Some(0), &Value::from(0)), "{report}");
    assert!(report["accepted"].as_u64() > Some(0) && report["delivered"] == report["accepted"], "{report}");
    assert!(report["delivered_per_s"].is_null(), "{report}");
    assert!(
        report["file_system"]["kind"].is_string() && report["node_usage"][0]["rss_bytes"].as_u64() > Some(0)
    );
    Ok(())
}

#[test]
fn a_target_that_hangs_is_measured_beside_the_others() -> anyhow::Result<()> {
    let load = ["--nodes", "1", "--targets", "3", "--clients", "1", "--rate", "30"];
    let (exit, report) = report(&[&["isolation", "--rounds", "1", "--round", "2s"], &load[..]].concat())?;
    assert_eq!((exit, &report["lost"]), (Some(0), &Value::from(0)), "{report}");
    assert!(report["tried"].as_u64() > Some(0), "nothing was tried at the one that hung: {report}");
    assert!(report["caught_up_s"].is_number(), "{report}");
    for half in ["all_well", "one_hangs"] {
        assert!(report[half]["count"].as_u64() > Some(20), "{report}");
    }
    Ok(())
}

#[test]
fn a_transaction_that_was_not_committed_everywhere_is_seen() -> anyhow::Result<()> {
    for (drops, lost) in [(false, 0), (true, 1)] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
        command.args([
            "bench",
            "transactions",
            "--nodes",
            "1",
            "--clients",
            "4",
            "--duration",
            "1s",
            "--warm-up",
            "0s",
        ]);
        command.args(["--quiet", "5s", "--output", "json", "--data", env!("CARGO_TARGET_TMPDIR")]);
        let output = command.args(drops.then_some("--self-check-drop")).output()?;
        let words = String::from_utf8_lossy(&output.stderr);
        let report: Value =
            serde_json::from_slice(&output.stdout).map_err(|error| anyhow::anyhow!("{error}: {words}"))?;
        assert_eq!((output.status.code(), &report["lost"]), (Some(lost), &Value::from(lost)), "{report}");
        assert_eq!(
            (&report["half_done"], &report["failures"]),
            (&Value::from(0), &serde_json::json!({})),
            "{report}"
        );
        assert!(report["committed"].as_u64() > Some(1) && report["branches"] == 2, "{report}");
        assert!(report["entries_per_transaction"].as_f64() > Some(0.0), "{report}");
    }
    Ok(())
}

#[test]
fn listing_is_timed_while_messages_pile_up() -> anyhow::Result<()> {
    let (exit, report) =
        report(&["backlog", "--nodes", "1", "--clients", "4", "--up-to", "500", "--probe", "500ms"])?;
    assert_eq!((exit, &report["lost"]), (Some(0), &Value::from(0)), "{report}");
    assert!(report["steps"][0]["page"]["count"].as_u64() > Some(0), "{report}");
    Ok(())
}

#[test]
fn only_a_debug_build_warns_that_it_is_slow() -> anyhow::Result<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_message-hub"))
        .args("bench messages --nodes 1 --clients 1 --duration 1s --warm-up 0s".split(' '))
        .args(["--data", env!("CARGO_TARGET_TMPDIR")])
        .output()?;

    let stderr = String::from_utf8(output.stderr)?;
    assert!(output.status.success(), "{stderr}");
    assert_eq!(stderr.contains("warning: this is a debug build"), cfg!(debug_assertions), "{stderr}");
    Ok(())
}

mod extended {
    use super::*;

    #[test]
    fn a_leader_that_hangs_is_replaced_only_after_a_timeout() -> anyhow::Result<()> {
        let (exit, report) = report(&["failover", "--freeze", "--kills", "1", "--pause", "0s"])?;
        assert_eq!(exit, Some(0), "{report}");
        // The shortest election timeout: a leader whose process has died is replaced sooner.
        assert!(report["gaps_ms"][0].as_f64() >= Some(200.0), "{report}");
        Ok(())
    }
}
