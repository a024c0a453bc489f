//! Snapshots of what people and programs see, so that nothing of it changes by accident.

use std::process::Command;

fn message_hub(arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(env!("CARGO_BIN_EXE_message-hub"))
        .args(arguments)
        .env_clear()
        .env("COLUMNS", "100")
        .current_dir(std::env::temp_dir())
        .output()?;
    anyhow::ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn default_configuration() -> anyhow::Result<()> {
    insta::assert_snapshot!(message_hub(&["config", "default"])?);
    Ok(())
}

/// The help of one command.
pub(crate) struct Help {
    /// The words of the command, without the program's name.
    pub(crate) command: Vec<String>,
    pub(crate) text: String,
}

/// The help of a command and of everything under it.
pub(crate) fn help_of(command: &[String]) -> anyhow::Result<Vec<Help>> {
    let arguments: Vec<&str> = command.iter().map(String::as_str).chain(["--help"]).collect();
    let text = message_hub(&arguments)?;

    let listed = text.lines().skip_while(|line| *line != "Commands:").skip(1);
    let rows = listed.take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("    "));
    let names = rows.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help");

    let mut all = vec![Help { command: command.to_vec(), text: text.clone() }];
    for name in names {
        all.extend(help_of(&[command, &[name.to_owned()]].concat())?);
    }
    Ok(all)
}

#[test]
fn help() -> anyhow::Result<()> {
    let all = help_of(&[])?;
    assert!(all.len() > 30, "only {} commands were found", all.len());

    let mut text = String::new();
    for mut help in all {
        help.command.push("--help".to_owned());
        text += &format!("$ message-hub {}\n{}\n", help.command.join(" "), help.text);
    }
    insta::assert_snapshot!(text);
    Ok(())
}
