//! A bank: the example participant of transactions, as a separate process with its own durable accounts, in a
//! file or in PostgreSQL.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::client::Client;
use crate::node::START_TIMEOUT;
use crate::program;

/// The one account of each bank.
pub const ACCOUNT: &str = "all";

/// The stored data of a bank.
#[derive(Clone, Debug, Deserialize)]
pub struct BankState {
    /// Account to balance.
    pub accounts: BTreeMap<String, i64>,
    /// Transaction, branch, state.
    pub branches: Vec<(String, String, String)>,
}

/// A bank, running or not.
#[derive(Debug)]
pub struct Bank {
    pub name: String,
    folder: PathBuf,
    database: String,
    hub: String,
    token: String,
    initial_balance: i64,
    address: String,
    child: Option<Child>,
}

impl Bank {
    /// Opens a bank with this much money, in this PostgreSQL database or otherwise in a file. One in twenty
    /// calls to it fails, before or after the work.
    ///
    /// # Errors
    /// It does not start.
    pub async fn open(
        number: usize,
        host: Ipv4Addr,
        folder: &Path,
        database: Option<&str>,
        hub: &[String],
        client: &Client,
        initial_balance: i64,
    ) -> anyhow::Result<Self> {
        let name = format!("bank-{number}");
        let folder = folder.join(&name);
        fs::create_dir_all(&folder)?;
        let file = folder.join("bank.db").into_os_string().into_string();
        let file = file.ok().context("a folder whose name is text")?;
        let database = database.map_or(file, str::to_owned);
        let address = format!("{host}:0");
        let hub = hub.join(",");
        let token = client.token().to_owned();
        let mut bank = Self { name, folder, database, hub, token, initial_balance, address, child: None };
        bank.start().await?;
        Ok(bank)
    }

    /// Starts its process again at its previous address, with the same accounts.
    ///
    /// # Errors
    /// It does not report where it listens.
    pub async fn start(&mut self) -> anyhow::Result<()> {
        let log = fs::OpenOptions::new().create(true).append(true).open(self.folder.join("bank.log"))?;
        let mut child = Command::new(program::participant()?)
            .args(["--listen", &self.address, "--hub", &self.hub, "--failure-rate", "0.05"])
            .args(["--account", &format!("{ACCOUNT}={}", self.initial_balance)])
            .args(["--database", &self.database])
            .env("MESSAGE_HUB_TOKEN", &self.token)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("its output is read")?).lines();
        let line = tokio::time::timeout(START_TIMEOUT, lines.next_line()).await;
        let line = line.with_context(|| format!("{} does not report where it listens", self.name))??;
        let url = line.context("it ended before it listened")?;
        self.address = url.strip_prefix("http://").context("it reports its URL")?.to_owned();
        self.child = Some(child);
        Ok(())
    }

    /// Sends SIGKILL, and waits until the process is dead.
    ///
    /// # Errors
    /// It does not run.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        self.child.take().context("the bank does not run")?.kill().await?;
        Ok(())
    }

    /// Sends SIGSTOP: calls wait.
    ///
    /// # Errors
    /// It does not run.
    pub fn freeze(&self) -> anyhow::Result<()> {
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT: the bank answers the waiting calls, however late.
    ///
    /// # Errors
    /// It does not run.
    pub fn thaw(&self) -> anyhow::Result<()> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = self.child.as_ref().and_then(Child::id).context("the bank does not run")?;
        Ok(kill_process(Pid::from_raw(pid.try_into()?).context("a process has a number")?, signal)?)
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Reads its stored data.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn state(&self, client: &Client) -> anyhow::Result<BankState> {
        let response = client.get(&format!("{}/books", self.url())).await?.success()?;
        Ok(serde_json::from_value(response.body)?)
    }
}
