//! Runs `hub-bench`. It measures the `message-hub` that the workspace's tests build beside it.

use std::process::Command;

use serde_json::Value;

/// The exit code, and the one object it prints.
pub(crate) fn report(arguments: &[&str]) -> anyhow::Result<(Option<i32>, Value)> {
    let output = Command::new(env!("CARGO_BIN_EXE_hub-bench"))
        .args(arguments)
        // Not the system's temporary folder, which may lie in memory.
        .args(["--json", "--data", env!("CARGO_TARGET_TMPDIR")])
        .output()?;
    let words = String::from_utf8_lossy(&output.stderr);
    let report =
        serde_json::from_slice(&output.stdout).map_err(|error| anyhow::anyhow!("{error}: {words}"))?;
    Ok((output.status.code(), report))
}
