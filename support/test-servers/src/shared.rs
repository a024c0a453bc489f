//! One server of each kind for all tests of a run, even if every test is a separate process.

use std::fs::{File, TryLockError};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context;

use crate::engine::Engine;
use crate::kind::{self, LOGIN};
use crate::launch::{self, ContainerSpec, PORT_LABEL};
use crate::owner::{self, Owner};
use crate::{BrokerAdmin, Kind, probe};

/// The label by which a shared server is found.
const LABEL: &str = "message-hub.shared";

/// The number of databases in the shared Redis.
const REDIS_DATABASES: &str = "4096";

/// A test's own namespace on the shared server: a new, empty PostgreSQL database, RabbitMQ virtual host or
/// Redis database. The server must stay healthy: a test that stops it, flushes it or fills it up must launch
/// its own.
#[derive(Clone, Debug)]
pub struct Namespace {
    url: String,
    port: u16,
    container: String,
    name: String,
}

impl Namespace {
    /// Creates a namespace on this run's shared server. The first caller starts the server, which lives as
    /// long as the test runner.
    ///
    /// # Errors
    /// As [`crate::Server::launch`].
    pub async fn on_shared(kind: Kind) -> anyhow::Result<Self> {
        let (container, port) = find_or_start(kind).await?;
        let engine = Engine::get().await?;
        let name = create_namespace(engine, kind, &container).await?;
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

    /// RabbitMQ: administers this virtual host.
    pub fn admin(&self) -> BrokerAdmin<'_> {
        BrokerAdmin::new(&self.container, &self.name)
    }

    /// PostgreSQL: runs SQL as the superuser in this database, and returns the bare rows.
    ///
    /// # Errors
    /// As [`crate::Server::exec`].
    pub async fn sql(&self, sql: &str) -> anyhow::Result<String> {
        let rows = Engine::get().await?.exec(&self.container, &kind::psql(&self.name, sql)).await?;
        Ok(rows.trim_end().to_owned())
    }
}

/// The container and its port.
async fn find_or_start(kind: Kind) -> anyhow::Result<(String, u16)> {
    let owner = Owner::runner()?;
    let labels = [format!("{}={}", owner::LABEL, owner.label()), format!("{LABEL}={}", kind.name())];
    let _lock = lock().await?;
    if let Some((container, labels)) = Engine::get().await?.find(&labels).await? {
        let port = labels.get(PORT_LABEL).context("a shared server without its port")?.parse()?;
        if !probe::is_ready(kind, port).await {
            launch::wait_until_ready(kind, port, &container).await?;
        }
        return Ok((container, port));
    }
    let started =
        ContainerSpec::new(kind, &owner).arguments(arguments(kind)).label(LABEL, kind.name()).start().await?;
    owner.spawn_reaper()?;
    let found = (started.container.id().to_owned(), started.port);
    // Other processes use it after this one. It is removed when the runner ends.
    std::mem::forget(started);
    Ok(found)
}

fn arguments(kind: Kind) -> &'static [&'static str] {
    match kind {
        // No data outlives the run. Several clusters use it at the same time, each with dozens of
        // connections. Autovacuum would visit the databases of all earlier tests once a minute.
        Kind::Postgres | Kind::PostgresHa => {
            &["--fsync=off", "--full_page_writes=off", "--max_connections=600", "--autovacuum_naptime=1d"]
        }
        Kind::RabbitMq => &[],
        Kind::Redis => &["--databases", REDIS_DATABASES],
    }
}

/// Held while a server is searched for or started, so that a run has only one of each kind. Released when the
/// process ends.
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

/// Creates a namespace and returns its name as written in a URL.
async fn create_namespace(engine: &Engine, kind: Kind, container: &str) -> anyhow::Result<String> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let process = Owner::current()?.label().replace(':', "_");
    let name = format!("test_{process}_{}", NEXT.fetch_add(1, Ordering::Relaxed));
    match kind {
        Kind::Postgres | Kind::PostgresHa => {
            engine.exec(container, &["createdb", "-U", LOGIN, &name]).await?;
            Ok(name)
        }
        Kind::RabbitMq => {
            BrokerAdmin::new(container, "/").add_virtual_host(&name).await?;
            Ok(name)
        }
        // Number 0 holds only the counter of the assigned numbers.
        Kind::Redis => {
            let count = ["redis-cli", "-e", "--no-auth-warning", "-a", LOGIN, "incr", "places"];
            Ok(engine.exec(container, &count).await?.trim().to_owned())
        }
    }
}
