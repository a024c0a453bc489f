//! A test's own folder on a real file system, and its share of the machine while it runs.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, MutexGuard};

use crate::program;

/// How many warnings and errors of each log are shown when a test fails.
const SHOWN_LINES: usize = 40;

/// A folder below the build's target folder. Unless the test [passes](TestDir::pass), the folder stays and
/// its logs are shown.
#[derive(Debug)]
pub struct TestDir {
    path: PathBuf,
    passed: bool,
    _machine: MachineLock,
}

/// Reserves the machine for a test, regardless of the test runner.
#[derive(Debug)]
struct MachineLock {
    _lock: File,
    _in_process: MutexGuard<'static, ()>,
}

impl MachineLock {
    fn acquire(base: &Path, share: LockMode) -> io::Result<Self> {
        // Addresses belong to a process, so each process runs one test at a time.
        static IN_PROCESS: Mutex<()> = Mutex::new(());
        let in_process = IN_PROCESS.lock();
        let lock = File::create(base.join("lock"))?;
        match share {
            LockMode::All => lock.lock()?,
            LockMode::Some => lock.lock_shared()?,
        }
        Ok(Self { _lock: lock, _in_process: in_process })
    }
}

/// How much of the machine a test needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// The test measures, or loads the machine: nothing else runs.
    All,
    /// The test mostly waits: others of its kind run at the same time.
    Some,
}

impl TestDir {
    /// Creates an empty folder of this name, once the machine is available.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn new(name: &str, share: LockMode) -> anyhow::Result<Self> {
        // In the target folder, never in a memory file system.
        let base = program::profile_folder()?.join("chaos");
        fs::create_dir_all(&base)?;
        let machine = MachineLock::acquire(&base, share)?;
        let path = base.join(name);
        if path.exists() {
            fs::remove_dir_all(&path)?;
        }
        fs::create_dir(&path)?;
        Ok(Self { path, passed: false, _machine: machine })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Ends a successful test: the folder is removed.
    pub fn pass(mut self) {
        self.passed = true;
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        // The test's own message comes after the logs, so that it is the last part to be cut off. Nothing
        // here may hide it. The next run clears a folder that stays.
        let _ = if self.passed { fs::remove_dir_all(&self.path) } else { show_logs(&self.path) };
    }
}

fn show_logs(dir: &Path) -> io::Result<()> {
    let mut err = io::stderr().lock();
    writeln!(err, "kept: {}", dir.display())?;
    let mut logs = Vec::new();
    for home in fs::read_dir(dir)?.flatten().filter(|entry| entry.path().is_dir()) {
        let files = fs::read_dir(home.path())?.flatten().map(|entry| entry.path());
        logs.extend(files.filter(|path| path.extension().is_some_and(|extension| extension == "log")));
    }
    logs.sort();
    for log in logs {
        let text = fs::read_to_string(&log)?;
        let lines: Vec<_> = text.lines().filter(|line| is_relevant(line)).collect();
        writeln!(err, "--- the last warnings and errors of {}", log.display())?;
        for line in lines.iter().skip(lines.len().saturating_sub(SHOWN_LINES)) {
            writeln!(err, "{line}")?;
        }
    }
    Ok(())
}

/// Whether a line matters: a warning, an error, or a line that is not a log line, such as the reason for an
/// exit.
fn is_relevant(line: &str) -> bool {
    !["DEBUG", "INFO", "TRACE"].iter().any(|level| line.contains(&format!("\"level\":\"{level}\"")))
}
