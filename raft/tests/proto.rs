//! The generated code for the messages between nodes is checked in, so that builds need no compiler for
//! `.proto` files. This test checks that it matches `hub_raft.proto`.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::Context as _;
use heck::ToSnakeCase as _;

/// Set this variable to regenerate the code after changing the `.proto` file.
const UPDATE: &str = "UPDATE_PROTO";
const PACKAGE: &str = "hub.raft.v1";

/// The name of a message without its package.
fn short(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

#[test]
fn generated_code_is_up_to_date() -> anyhow::Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    let made = tempfile::tempdir()?;
    let mut files = protox::compile(["hub_raft.proto"], [&folder])?;
    // The last service, `Hub`, has many calls and no streams: see `src/proto/unary.rs`.
    let hub = files.file.last_mut().and_then(|file| file.service.pop()).context("no service")?;
    let mut calls = String::new();
    for method in &hub.method {
        assert!(!method.client_streaming() && !method.server_streaming(), "{method:?}");
        let [request, reply] = [method.input_type(), method.output_type()].map(short);
        let name = method.name();
        let call = method.name().to_snake_case();
        writeln!(calls, r#"    "/{PACKAGE}.Hub/{name}" {call}({request}) -> {reply};"#)?;
    }
    let generator = tonic_prost_build::configure().bytes(".").build_transport(false).out_dir(made.path());
    generator.compile_fds(files)?;
    let mut fresh = fs::read_to_string(made.path().join(format!("{PACKAGE}.rs")))?;
    writeln!(fresh, "unary_service! {{\n    \"{PACKAGE}.Hub\", Hub, HubClient, HubServer;\n{calls}}}")?;
    let checked_in = folder.join("hub_raft.rs");
    if std::env::var_os(UPDATE).is_some() {
        fs::write(&checked_in, &fresh)?;
    }
    let same = fs::read_to_string(&checked_in)? == fresh;
    assert!(same, "hub_raft.proto has changed: run `{UPDATE}=1 cargo test -p hub-raft --test proto`");
    Ok(())
}
