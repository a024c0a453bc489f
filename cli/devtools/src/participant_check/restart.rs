//! Restarts a participant during the check.

use std::io::BufRead;

use tokio::process::Command;

use crate::note;

/// How a participant is restarted.
#[derive(Clone, Debug)]
pub enum Restart {
    /// With this shell command, which returns once the old process has ended.
    Command(String),
    /// By the person who runs the check.
    Manual,
}

impl Restart {
    /// Restarts the participant; an error says why that failed.
    pub(super) async fn run(&self) -> Result<(), String> {
        match self {
            Self::Command(line) => {
                // Standard output is for the findings.
                let status = Command::new("sh").args(["-c", line]).stdout(std::io::stderr()).status().await;
                let status = status.map_err(|error| format!("the restart command did not run: {error}"))?;
                if status.success() { Ok(()) } else { Err(format!("the restart command failed: {status}")) }
            }
            Self::Manual => {
                note("Restart the participant now, then press Enter.");
                wait_for_confirmation(&mut std::io::stdin().lock())
            }
        }
    }
}

/// Waits for a line. The end of the input confirms nothing: there may be nobody to ask.
fn wait_for_confirmation(input: &mut impl BufRead) -> Result<(), String> {
    match input.read_line(&mut String::new()) {
        Ok(0) => Err("the restart was not confirmed: standard input has ended".to_owned()),
        Ok(_) => Ok(()),
        Err(error) => Err(format!("the restart was not confirmed: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_line_confirms_a_restart() {
        assert!(wait_for_confirmation(&mut "\n".as_bytes()).is_ok());
        assert!(wait_for_confirmation(&mut "".as_bytes()).unwrap_err().contains("not confirmed"));
    }
}
