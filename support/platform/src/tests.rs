//! Compares each fallback with the call of Linux.

use std::io::{self, BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use tokio::signal::unix::{SignalKind, signal};

use crate::{PortOwner, linux, portable};

/// Set in a second process that runs a test's other half.
const IS_CHILD: &str = "HUB_PLATFORM_TEST_CHILD";
const TIMEOUT: Duration = Duration::from_secs(60);

fn is_child() -> bool {
    std::env::var_os(IS_CHILD).is_some()
}

/// Starts a shell with `script`, in which `"$@"` runs the test of this name again.
fn rerun_in_shell(script: &str, test: &str) -> io::Result<Child> {
    Command::new("/bin/sh")
        .args(["-c", script, "sh"])
        .arg(std::env::current_exe()?)
        .args(["--exact", &format!("tests::{test}"), "--nocapture"])
        .env(IS_CHILD, "1")
        .stdout(Stdio::piped())
        .spawn()
}

#[test]
fn the_fallback_kills_a_process_whose_parent_was_killed() {
    if is_child() {
        portable::kill_with_parent().unwrap();
        // Long enough for several polls, which must not kill it yet.
        std::thread::sleep(Duration::from_millis(250));
        println!("watching");
        std::thread::sleep(TIMEOUT);
        println!("survived");
        return;
    }

    let mut parent =
        rerun_in_shell(r#""$@" & wait"#, "the_fallback_kills_a_process_whose_parent_was_killed").unwrap();
    let mut lines = BufReader::new(parent.stdout.take().unwrap()).lines().map(Result::unwrap);
    let was_watching = lines.any(|line| line.ends_with("watching"));
    parent.kill().unwrap();
    parent.wait().unwrap();

    assert!(was_watching, "it ended before its parent");
    assert_eq!(lines.next(), None);
}

#[tokio::test]
async fn both_notice_whether_hangup_is_ignored() {
    if is_child() {
        assert!(linux::ignores_hangup() && portable::ignores_hangup());
        let _handler = signal(SignalKind::hangup()).unwrap();
        assert!(!linux::ignores_hangup() && !portable::ignores_hangup());
        println!("noticed");
        return;
    }

    let child = rerun_in_shell(r#"trap '' HUP; exec "$@""#, "both_notice_whether_hangup_is_ignored").unwrap();
    let output = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
    assert!(output.contains("noticed\n"), "{output}");
}

#[tokio::test]
async fn both_watchers_return_after_a_file_is_moved_in() {
    let folder = tempfile::tempdir().unwrap();
    let file = tempfile::NamedTempFile::new_in(folder.path()).unwrap();
    let notified = linux::FolderWatcher::new(folder.path()).unwrap();
    let polled = portable::FolderWatcher::new(folder.path()).unwrap();

    std::fs::rename(file.path(), folder.path().join("there")).unwrap();

    tokio::time::timeout(TIMEOUT, notified.changed()).await.unwrap().unwrap();
    tokio::time::timeout(TIMEOUT, polled.changed()).await.unwrap().unwrap();
}

#[test]
fn both_clocks_advance() {
    let pause = Duration::from_millis(5);
    for since_boot in [linux::since_boot, portable::since_boot] {
        let before = since_boot();
        std::thread::sleep(pause);
        assert!(since_boot() >= before + pause);
    }
}

#[test]
fn both_find_the_same_hostname() {
    assert_eq!(portable::hostname().unwrap(), linux::hostname().unwrap());
}

#[test]
fn the_fallback_asks_for_a_limit_of_open_files_that_linux_allows() {
    let allowed = getrlimit(Resource::Nofile).current..=linux::max_open_files();
    assert!(allowed.contains(&portable::max_open_files()));
}

#[test]
fn both_refuse_a_missing_folder() {
    let folder = tempfile::tempdir().unwrap();
    let missing = folder.path().join("missing");

    assert!(linux::sync_file_system(&missing).is_err() && portable::sync_file_system(&missing).is_err());
    assert!(linux::file_system(&missing).is_err() && portable::file_system(&missing).is_err());
    assert!(linux::FolderWatcher::new(&missing).is_err() && portable::FolderWatcher::new(&missing).is_err());
}

#[test]
fn the_fallback_refuses_direct_writes() {
    let file = tempfile::NamedTempFile::new().unwrap();
    assert_eq!(portable::open_direct(file.path()).unwrap_err().kind(), io::ErrorKind::Unsupported);
}

#[test]
fn only_linux_names_the_owner_of_a_port() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();

    let owner = linux::port_owner(address);
    let own = std::process::id().cast_signed();
    assert!(
        matches!(owner, Some(PortOwner::Process { pid, is_same_program: true, .. }) if pid == own),
        "{owner:?}"
    );
    assert_eq!(portable::port_owner(address), None);
}

#[test]
fn what_only_linux_knows_is_absent_elsewhere() {
    let pid = std::process::id();
    assert!(linux::process_usage(pid).unwrap().rss_bytes > 0);
    assert_eq!(linux::process_usage(pid).is_some(), linux::HAS_PROCESS_USAGE);
    assert_eq!(portable::process_usage(pid).is_some(), portable::HAS_PROCESS_USAGE);

    assert!(linux::process_collector().is_some() && portable::process_collector().is_none());
    assert!(!linux::network_traffic().is_empty() && portable::network_traffic().is_empty());

    let folder = std::env::temp_dir();
    assert!(linux::file_system(&folder).unwrap().is_some());
    assert_eq!(portable::file_system(&folder).unwrap(), None);
}

#[test]
fn both_create_a_named_pipe_that_only_the_user_can_open() {
    for create_fifo in [linux::create_fifo, portable::create_fifo] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");

        create_fifo(&path).unwrap();

        let metadata = path.metadata().unwrap();
        assert!(metadata.file_type().is_fifo());
        assert_eq!(metadata.mode() & 0o777, 0o600);
        assert!(create_fifo(&path).is_err(), "it exists already");
    }
}
