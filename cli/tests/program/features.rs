//! `cargo run` and `cargo test --workspace` share one build, and a build for production has no features of
//! tests.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context, ensure};

/// Features that only tests may turn on.
const TEST_FEATURES: [(&str, &str); 2] = [("tokio", "test-util"), ("hub-storage", "suite")];

/// For each crate, its sets of features. Cargo compiles the crate once for each.
type Builds = BTreeMap<String, BTreeSet<String>>;

fn builds(selection: &[&str]) -> anyhow::Result<Builds> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--color=never", "--prefix=none", "--format={p}|{f}|"])
        .args(selection)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .output()?;
    ensure!(output.status.success(), "{output:?}");

    let mut builds = Builds::new();
    for line in String::from_utf8(output.stdout)?.lines().filter(|line| !line.is_empty()) {
        let (package, rest) = line.split_once('|').context("no package")?;
        let (features, _) = rest.split_once('|').context("no features")?;
        builds.entry(package.to_owned()).or_default().insert(features.to_owned());
    }
    Ok(builds)
}

fn has_feature(builds: &Builds, (name, feature): (&str, &str)) -> bool {
    let of_crate = builds.iter().filter(|(package, _)| package.starts_with(&format!("{name} ")));
    of_crate.flat_map(|(_, sets)| sets).any(|set| set.split(',').any(|one| one == feature))
}

#[test]
fn the_tests_compile_no_dependency_of_the_program_again() -> anyhow::Result<()> {
    let for_run = builds(&["--edges=normal,build"])?;
    let for_tests = builds(&["--edges=normal,build,dev", "--workspace"])?;

    let differences: Vec<_> = for_run
        .iter()
        .filter(|(package, features)| for_tests[*package] != **features)
        .map(|(package, features)| {
            format!("{package}\n  run:  {features:?}\n  test: {:?}", for_tests[package])
        })
        .collect();

    ensure!(
        differences.is_empty(),
        "add the missing features to support/workspace-hack/Cargo.toml:\n{}",
        differences.join("\n")
    );
    Ok(())
}

#[test]
fn the_program_on_its_own_has_no_features_of_tests() -> anyhow::Result<()> {
    let for_run = builds(&["--edges=normal,build"])?;
    let for_production = builds(&["--edges=normal,build", "--package=message-hub"])?;

    for feature in TEST_FEATURES {
        ensure!(has_feature(&for_run, feature), "no test needs {feature:?}");
        ensure!(!has_feature(&for_production, feature), "the program has {feature:?}");
    }
    Ok(())
}

#[test]
fn the_packages_and_the_image_build_the_program_on_its_own() {
    for script in
        [include_str!("../../../deploy/packages/build"), include_str!("../../../deploy/docker/Dockerfile")]
    {
        let command = script.lines().find(|line| line.contains("cargo build")).unwrap();
        assert!(command.contains(" -p message-hub "), "{command}");
    }
}
