//! A test's own server, which can be stopped, frozen, killed and emptied.

use std::fmt;

use crate::engine::Engine;
use crate::kind::{self, LOGIN};
use crate::launch::{self, ContainerSpec, RunningContainer};
use crate::owner::Owner;
use crate::{BrokerAdmin, Kind, Network, probe};

/// A server in its own container, which is removed when this is dropped. Its URL stays the same for as long
/// as it exists, whatever happens to it. Drop it inside the async runtime.
pub struct Server {
    kind: Kind,
    started: RunningContainer,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("kind", &self.kind).field("port", &self.started.port).finish()
    }
}

impl Server {
    /// Starts a new, empty server, and waits until it accepts connections.
    ///
    /// # Errors
    /// There is no Docker engine or no image (`deploy/servers images` makes both), or the server does not
    /// start.
    pub async fn launch(kind: Kind) -> anyhow::Result<Self> {
        Self::launch_with(kind, &[]).await
    }

    /// Like [`Server::launch`], with additional arguments for the program (`-c`, `max_connections=20`);
    /// RabbitMQ accepts none.
    ///
    /// # Errors
    /// As [`Server::launch`].
    pub async fn launch_with(kind: Kind, arguments: &[&str]) -> anyhow::Result<Self> {
        anyhow::ensure!(kind != Kind::RabbitMq || arguments.is_empty(), "RabbitMQ takes no arguments");
        let started = ContainerSpec::new(kind, &Owner::current()?).arguments(arguments).start().await?;
        Ok(Self { kind, started })
    }

    /// Like [`Server::launch`], but the container is also removed once the process `pid` has ended.
    ///
    /// # Errors
    /// As [`Server::launch`], or there is no such process.
    pub async fn launch_owned_by(kind: Kind, pid: u32) -> anyhow::Result<Self> {
        let owner = Owner::from_pid(pid)?;
        let started = ContainerSpec::new(kind, &owner).start().await?;
        owner.spawn_reaper()?;
        Ok(Self { kind, started })
    }

    /// Whether its container exists, running or not.
    ///
    /// # Errors
    /// The engine refused.
    pub async fn exists(&self) -> anyhow::Result<bool> {
        Engine::get().await?.exists(self.started.container.id()).await
    }

    /// The URL for clients: the database `message_hub`, the virtual host `/`, the database 0.
    pub fn url(&self) -> String {
        self.kind.url(self.started.port, self.kind.default_namespace())
    }

    /// Adds it to a network. Returns its URL for the containers on that network.
    ///
    /// # Errors
    /// The engine refused.
    pub async fn join(&self, network: &Network) -> anyhow::Result<String> {
        let host = self.kind.name();
        network.connect(self.id(), host).await?;
        Ok(self.url_with_hosts(&format!("{host}:{}", self.kind.inner_port())))
    }

    /// For [`Kind::PostgresHa`]: a URL with the hosts of the primary and the standby, past the pooler.
    ///
    /// # Errors
    /// The engine does not tell their ports.
    pub async fn direct_url(&self) -> anyhow::Result<String> {
        let mut hosts = Vec::new();
        for inner in self.kind.direct_ports() {
            hosts.push(format!("127.0.0.1:{}", self.started.container.get_host_port_ipv4(*inner).await?));
        }
        Ok(self.url_with_hosts(&hosts.join(",")))
    }

    fn url_with_hosts(&self, hosts: &str) -> String {
        self.url().replace(&format!("127.0.0.1:{}", self.port()), hosts)
    }

    /// Its port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.started.port
    }

    /// Shuts it down in an orderly way: PostgreSQL's fast shutdown, SIGTERM for the others.
    ///
    /// # Errors
    /// The engine refused.
    pub async fn stop(&self) -> anyhow::Result<()> {
        Ok(self.started.container.stop_with_timeout(Some(60)).await?)
    }

    /// Ends it with SIGKILL.
    ///
    /// # Errors
    /// It is not running.
    pub async fn kill(&self) -> anyhow::Result<()> {
        Engine::get().await?.kill(self.id()).await
    }

    /// Starts it after [`Server::stop`] or [`Server::kill`], with its existing data, and waits until it
    /// accepts connections.
    ///
    /// # Errors
    /// It does not start.
    pub async fn start(&self) -> anyhow::Result<()> {
        self.started.container.start().await?;
        self.wait_until_ready().await
    }

    /// [`Server::stop`], then [`Server::start`].
    ///
    /// # Errors
    /// As for both.
    pub async fn restart(&self) -> anyhow::Result<()> {
        self.stop().await?;
        self.start().await
    }

    /// Freezes it: connections stay open, new ones are accepted, but nothing is answered.
    ///
    /// # Errors
    /// It is not running.
    pub async fn pause(&self) -> anyhow::Result<()> {
        Engine::get().await?.pause(self.id()).await
    }

    /// Lets it continue after [`Server::pause`].
    ///
    /// # Errors
    /// It is not paused.
    pub async fn unpause(&self) -> anyhow::Result<()> {
        Ok(self.started.container.unpause().await?)
    }

    /// Behaves as if its disk was lost and replaced by a new one: kills, empties and starts it.
    ///
    /// # Errors
    /// It is not running, or does not start again.
    pub async fn wipe(&self) -> anyhow::Result<()> {
        self.kill().await?;
        launch::wipe_data_dir(self.kind, self.id()).await?;
        self.start().await
    }

    /// Runs a command inside its container and returns its output.
    ///
    /// # Errors
    /// It is not running, or the command did not exit with 0; the error contains the output.
    pub async fn exec(&self, command: &[&str]) -> anyhow::Result<String> {
        Engine::get().await?.exec(self.id(), command).await
    }

    /// PostgreSQL: runs SQL as the superuser in the database `message_hub`, and returns the bare rows.
    ///
    /// # Errors
    /// As [`Server::exec`].
    pub async fn sql(&self, sql: &str) -> anyhow::Result<String> {
        Ok(self.exec(&kind::psql(LOGIN, sql)).await?.trim_end().to_owned())
    }

    /// RabbitMQ: administers the virtual host `/`.
    pub fn admin(&self) -> BrokerAdmin<'_> {
        BrokerAdmin::new(self.id(), "/")
    }

    /// Redis: runs a command in database 0 and returns its output.
    ///
    /// # Errors
    /// As [`Server::exec`].
    pub async fn redis(&self, command: &[&str]) -> anyhow::Result<String> {
        let client = ["redis-cli", "-e", "--no-auth-warning", "-a", LOGIN];
        Ok(self.exec(&[&client[..], command].concat()).await?.trim_end().to_owned())
    }

    /// Whether it accepts connections right now; waits at most five seconds for its answer.
    pub async fn is_ready(&self) -> bool {
        probe::is_ready(self.kind, self.started.port).await
    }

    /// Waits until it accepts connections.
    ///
    /// # Errors
    /// This takes more than three minutes; the error contains the server's last output.
    pub async fn wait_until_ready(&self) -> anyhow::Result<()> {
        launch::wait_until_ready(self.kind, self.started.port, self.id()).await
    }

    fn id(&self) -> &str {
        self.started.container.id()
    }
}
