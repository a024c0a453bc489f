//! No test is left out: each is in the default tier, or in a test target that CI runs by its name.

use std::collections::BTreeSet;
use std::path::Path;

use crate::dependencies::workspace;
use crate::house::check;

/// The names of the test targets that a plain `cargo test` skips.
const TIERS: [&str; 4] = ["cluster", "servers", "chaos", "upgrade"];
/// Those for which `.ci/test` prepares containers.
const TIERS_WITH_CONTAINERS: [&str; 3] = ["servers", "chaos", "upgrade"];

#[test]
fn a_test_target_is_skipped_by_default_exactly_if_it_is_named_after_a_tier() -> anyhow::Result<()> {
    for package in workspace()?.packages {
        for target in package.targets.iter().filter(|target| target.is_test()) {
            let name = target.name.as_str();
            assert_eq!(target.test, !TIERS.contains(&name), "`test` of {name} in {}", package.manifest_path);
            assert!(target.required_features.is_empty(), "{name} would need a build of its own");
        }
    }
    Ok(())
}

#[test]
fn libraries_and_programs_that_are_not_tested_have_no_tests() -> anyhow::Result<()> {
    let workspace = workspace()?;
    let targets = workspace.packages.iter().flat_map(|package| &package.targets);
    let untested = targets.filter(|target| !target.test && !target.is_test() && !target.is_custom_build());
    let folders: Vec<_> = untested
        .map(|target| target.src_path.parent().unwrap().strip_prefix(&workspace.workspace_root).unwrap())
        .collect();

    check(|path, text| {
        let has_tests = text.contains("#[test]") || text.contains("#[tokio::test");
        let is_untested = folders.iter().any(|folder| path.starts_with(folder));
        (has_tests && is_untested).then(|| "has tests, but its target has `test = false`".to_owned())
    })
}

#[test]
fn local_and_hosted_ci_run_every_tier() {
    for script in [include_str!("../../../.ci/run"), include_str!("../../../.github/workflows/checks.yml")] {
        let named = script.split("--test ").skip(1).filter_map(|rest| rest.split_whitespace().next());
        assert_eq!(named.collect::<BTreeSet<_>>(), BTreeSet::from(TIERS));
        assert!(script.contains("cargo test --workspace"), "the default tier is missing");
    }
}

/// On a machine that has Docker, such a test would pass in any tier.
#[test]
fn containers_are_used_only_in_the_tiers_that_prepare_them() -> anyhow::Result<()> {
    let may_use_containers = |path: &Path| {
        ["chaos-tests/src/servers.rs", "chaos-tests/src/containers.rs"].map(Path::new).contains(&path)
            || TIERS_WITH_CONTAINERS
                .iter()
                .any(|tier| path.to_string_lossy().contains(&format!("/tests/{tier}")))
    };

    check(|path, text| {
        let mut imports = text.lines().filter_map(|line| line.trim().strip_prefix("use hub_test_servers::"));
        let uses_containers = imports.any(|items| items != "ClosedPort;");
        (uses_containers && !may_use_containers(path)).then(|| "belongs in the tier `servers`".to_owned())
    })
}
