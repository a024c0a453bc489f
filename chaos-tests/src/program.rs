//! The programs used by the tests: the binary `message-hub`, and the example participant of its transactions.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::Context;

/// The path of the binary: `MESSAGE_HUB_BIN`, or otherwise one that is built now.
///
/// # Errors
/// The build fails.
pub fn message_hub() -> anyhow::Result<PathBuf> {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    find(&FOUND, || match std::env::var_os("MESSAGE_HUB_BIN") {
        Some(given) => Ok(PathBuf::from(given)),
        None => Ok(build()?.join("message-hub")),
    })
}

/// The last released program, to upgrade from: `MESSAGE_HUB_RELEASED`, or otherwise the one that
/// `.ci/released` unpacks or builds.
///
/// # Errors
/// The script fails.
pub fn released() -> anyhow::Result<PathBuf> {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    find(&FOUND, || stdout_of(&mut ci_script("released")).map(PathBuf::from))
}

/// The project's image with the binary in it: `HUB_TEST_IMAGE`, or otherwise one that `.ci/image` builds now.
///
/// # Errors
/// The script fails.
pub fn image() -> anyhow::Result<String> {
    std::env::var("HUB_TEST_IMAGE")
        .or_else(|_| stdout_of(ci_script("image").env("MESSAGE_HUB_BIN", message_hub()?)))
}

fn ci_script(name: &str) -> Command {
    let mut command = Command::new("bash");
    command.arg(format!("{}/../.ci/{name}", env!("CARGO_MANIFEST_DIR")));
    command
}

fn stdout_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

/// The path of the example participant, built with the tests or now.
///
/// # Errors
/// The build fails.
pub fn participant() -> anyhow::Result<PathBuf> {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    find(&FOUND, || example("participant"))
}

/// The path of the program under which the tests of the shim preload it.
///
/// # Errors
/// The build fails.
pub fn exercise_disk() -> anyhow::Result<PathBuf> {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    find(&FOUND, || example("exercise-disk"))
}

/// An example that was built together with `MESSAGE_HUB_BIN`, or otherwise one that is built now.
fn example(name: &str) -> anyhow::Result<PathBuf> {
    let given = std::env::var_os("MESSAGE_HUB_BIN").map(PathBuf::from);
    let built = given.map(|hub| hub.with_file_name("examples").join(name)).filter(|path| path.is_file());
    if let Some(built) = built {
        return Ok(built);
    }
    Ok(build()?.join("examples").join(name))
}

fn find(
    found: &OnceLock<PathBuf>,
    make: impl FnOnce() -> anyhow::Result<PathBuf>,
) -> anyhow::Result<PathBuf> {
    if let Some(found) = found.get() {
        return Ok(found.clone());
    }
    let path = make()?;
    anyhow::ensure!(path.is_file(), "no program at {}", path.display());
    Ok(found.get_or_init(|| path).clone())
}

/// `target/<profile>`, for the profile that the running test was built in.
pub(crate) fn profile_folder() -> anyhow::Result<PathBuf> {
    let test = std::env::current_exe()?;
    let profile = test.ancestors().find(|folder| folder.ends_with("build")).and_then(Path::parent);
    Ok(profile.context("a test program lies below target/<profile>/build")?.to_owned())
}

/// Builds the programs in the profile of the running test, and returns their folder. With the examples of the
/// whole workspace, the dependencies have the same features as in the tests, so none is compiled again.
fn build() -> anyhow::Result<PathBuf> {
    let profile = profile_folder()?;
    let target = profile.parent().context("a profile's folder lies in the target folder")?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["build", "--workspace", "--bins", "--examples", "--target-dir"]).arg(target);
    if let Some(name) = profile.file_name().filter(|name| *name != "debug") {
        command.arg("--profile").arg(name);
    }
    let output = command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(profile)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a new Cargo puts test programs elsewhere.
    #[test]
    fn the_folder_of_the_build_profile_is_found() {
        let folder = profile_folder().unwrap();
        assert!(folder.join("incremental").is_dir(), "{} is not the folder of a profile", folder.display());
    }
}
