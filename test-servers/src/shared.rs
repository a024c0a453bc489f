//! One server of each kind for all tests of a run, even if every test is a separate process.

use std::fs::{File, TryLockError};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context;

use crate::engine::Engine;
use crate::kind::{self, LOGIN};
use crate::launch::{self, Launch, PORT_LABEL};
use crate::owner::{self, Owner};
use crate::{Kind, probe};

/// The label by which a shared server is found.
const LABEL: &str = "message-hub.shared";

/// The number of databases in the shared Redis.
const REDIS_DATABASES: &str = "4096";

/// How many virtual hosts are created at a time.
const VIRTUAL_HOSTS: usize = 16;

/// Prints the name of a virtual host that nobody has taken yet, from a folder with an entry for each. If there is none, creates
/// those that the arguments name, after the definitions in the first.
const TAKE_VIRTUAL_HOST: &str = r#"
    mkdir -p /tmp/free
    take() { for free in /tmp/free/*; do if rmdir "$free" 2>/dev/null; then echo "${free##*/}"; exit; fi; done; }
    take
    exec 9>/tmp/free.lock
    flock 9
    take
    printf %s "$1" >/tmp/definitions
    rabbitmqctl -q import_definitions /tmp/definitions 9>&-
    shift
    for name in "$@"; do mkdir "/tmp/free/$name"; done
    take
"#;

/// A test's own place on the shared server: a new, empty PostgreSQL database, RabbitMQ virtual host or Redis database. The
/// server must stay healthy: a test that stops it, flushes it or fills it up must launch its own.
#[derive(Clone, Debug)]
pub struct Place {
    url: String,
    port: u16,
    container: String,
    name: String,
}

impl Place {
    /// Creates a place on this run's shared server. The first caller starts the server, which lives as long as the test
    /// runner.
    ///
    /// # Errors
    /// As [`crate::Server::launch`].
    pub async fn on_shared(kind: Kind) -> anyhow::Result<Self> {
        let (container, port) = find_or_start(kind).await?;
        let engine = Engine::connect().await?;
        let name = make(&engine, kind, &container).await?;
        Ok(Self { url: kind.url(port, &name), port, container, name })
    }

    /// The URL for clients.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The server's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The name of its database or virtual host, or the number of its Redis database.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Like [`crate::Server::exec`], for commands that concern only this place, such as `rabbitmqctl set_policy -p NAME`.
    ///
    /// # Errors
    /// As [`crate::Server::exec`].
    pub async fn exec(&self, command: &[&str]) -> anyhow::Result<String> {
        Engine::connect().await?.exec(&self.container, command).await
    }

    /// PostgreSQL: runs SQL as the superuser in this database, and returns the bare rows.
    ///
    /// # Errors
    /// As [`crate::Server::exec`].
    pub async fn sql(&self, sql: &str) -> anyhow::Result<String> {
        Ok(self.exec(&kind::psql(&self.name, sql)).await?.trim_end().to_owned())
    }
}

/// The container and its port.
async fn find_or_start(kind: Kind) -> anyhow::Result<(String, u16)> {
    let owner = Owner::runner()?;
    let labels = [format!("{}={}", owner::LABEL, owner.label()), format!("{LABEL}={}", kind.name())];
    let _lock = lock().await?;
    if let Some((container, labels)) = Engine::connect().await?.find(&labels).await? {
        let port = labels.get(PORT_LABEL).context("a shared server without its port")?.parse()?;
        if !probe::is_ready(kind, port).await {
            launch::wait_until_ready(kind, port, &container).await?;
        }
        return Ok((container, port));
    }
    let started =
        Launch::new(kind, &owner).arguments(arguments(kind)).label(LABEL, kind.name()).start().await?;
    owner.remove_after()?;
    let found = (started.container.id().to_owned(), started.port);
    // Other processes use it after this one. It is removed when the runner ends.
    std::mem::forget(started);
    Ok(found)
}

fn arguments(kind: Kind) -> &'static [&'static str] {
    match kind {
        // No data outlives the run. Several clusters use it at the same time, each with dozens of connections. Autovacuum would
        // visit the databases of all earlier tests once a minute.
        Kind::Postgres => {
            &["--fsync=off", "--full_page_writes=off", "--max_connections=600", "--autovacuum_naptime=1d"]
        }
        Kind::RabbitMq => &[],
        Kind::Redis => &["--databases", REDIS_DATABASES],
    }
}

/// Held while a server is searched for or started, so that a run has only one of each kind. Released when the process ends.
async fn lock() -> anyhow::Result<File> {
    let file = File::open(owner::path())?;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            // Do not wait inside the kernel: if the holder runs on the same thread, it could not continue.
            Err(TryLockError::WouldBlock) => tokio::time::sleep(Duration::from_millis(20)).await,
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
    }
}

/// Creates a place and returns its name as written in a URL.
async fn make(engine: &Engine, kind: Kind, container: &str) -> anyhow::Result<String> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let process = Owner::this()?.label().replace(':', "_");
    let name = format!("test_{process}_{}", NEXT.fetch_add(1, Ordering::Relaxed));
    match kind {
        Kind::Postgres => {
            engine.exec(container, &["createdb", "-U", LOGIN, &name]).await?;
            Ok(name)
        }
        Kind::RabbitMq => take_virtual_host(engine, container, &name).await,
        // Number 0 holds only the counter of the assigned numbers.
        Kind::Redis => {
            let count = ["redis-cli", "-e", "--no-auth-warning", "-a", LOGIN, "incr", "places"];
            Ok(engine.exec(container, &count).await?.trim().to_owned())
        }
    }
}

/// Takes a virtual host that nobody has used. Each `rabbitmqctl` starts an Erlang machine, which takes more than a second, so one
/// creates many of them, whose names begin with `name`.
async fn take_virtual_host(engine: &Engine, container: &str, name: &str) -> anyhow::Result<String> {
    let names: Vec<_> = (0..VIRTUAL_HOSTS).map(|number| format!("{name}_{number}")).collect();
    let hosts = names.iter().map(|name| format!(r#"{{"name":"{name}"}}"#));
    let rights = names.iter().map(|name| {
        format!(r#"{{"user":"{LOGIN}","vhost":"{name}","configure":".*","write":".*","read":".*"}}"#)
    });
    let (hosts, rights) = (hosts.collect::<Vec<_>>().join(","), rights.collect::<Vec<_>>().join(","));
    let definitions = format!(r#"{{"vhosts":[{hosts}],"permissions":[{rights}]}}"#);
    let mut command = vec!["sh", "-euc", TAKE_VIRTUAL_HOST, "sh", &definitions];
    command.extend(names.iter().map(String::as_str));
    let printed = engine.exec(container, &command).await?;
    Ok(printed.lines().next_back().context("no virtual host is free")?.to_owned())
}
