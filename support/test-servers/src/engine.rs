//! What testcontainers does not support: containers of other processes, a hard kill, changes of networks, the
//! version of the API.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use futures::StreamExt;
use testcontainers::bollard::Docker;
use testcontainers::bollard::container::LogOutput;
use testcontainers::bollard::errors::Error;
use testcontainers::bollard::exec::{CreateExecOptions, StartExecResults};
use testcontainers::bollard::models::{
    EndpointSettings, NetworkConnectRequest, NetworkCreateRequest, NetworkDisconnectRequest,
};
use testcontainers::bollard::query_parameters::{
    KillContainerOptionsBuilder, ListContainersOptionsBuilder, LogsOptionsBuilder,
};
use testcontainers::core::client::docker_client_instance;
use tokio::sync::OnceCell;

/// Maximum number of attempts to freeze a container that writes to its disk all the time.
const MAX_PAUSE_ATTEMPTS: u32 = 1_000;

pub(crate) struct Engine(Docker);

impl Engine {
    /// The engine's client for this process. Asked for its version, the engine starts two programs, so it is
    /// asked only once.
    ///
    /// # Errors
    /// No engine answers.
    pub(crate) async fn get() -> anyhow::Result<&'static Self> {
        static ENGINE: OnceCell<Engine> = OnceCell::const_new();
        ENGINE.get_or_try_init(Self::connect).await
    }

    /// Connects with the newest version of the API that both sides know.
    ///
    /// # Errors
    /// No engine answers.
    async fn connect() -> anyhow::Result<Self> {
        let client = docker_client_instance().await?.negotiate_version().await;
        Ok(Self(client.context("no Docker engine answers: run `deploy/servers images`")?))
    }

    /// Runs a command inside a container and returns its output.
    ///
    /// # Errors
    /// The command did not exit with 0; the error contains its output.
    pub(crate) async fn exec(&self, container: &str, command: &[&str]) -> anyhow::Result<String> {
        let options = CreateExecOptions {
            cmd: Some(command.to_vec()),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..CreateExecOptions::default()
        };
        let exec = self.0.create_exec(container, options).await?.id;
        let mut printed = String::new();
        if let StartExecResults::Attached { mut output, .. } = self.0.start_exec(&exec, None).await? {
            while let Some(part) = output.next().await {
                printed.push_str(&String::from_utf8_lossy(part?.as_ref()));
            }
        }
        // The streams may close slightly before the engine knows the exit code.
        loop {
            match self.0.inspect_exec(&exec).await?.exit_code {
                Some(0) => return Ok(printed),
                Some(code) => anyhow::bail!("{command:?} ended with {code}: {printed}"),
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    }

    /// Ends a container's processes with SIGKILL.
    ///
    /// # Errors
    /// The container is not running.
    pub(crate) async fn kill(&self, container: &str) -> anyhow::Result<()> {
        let options = KillContainerOptionsBuilder::new().signal("SIGKILL").build();
        Ok(self.0.kill_container(container, Some(options)).await?)
    }

    /// Freezes a container's processes.
    pub(crate) async fn pause(&self, container: &str) -> anyhow::Result<()> {
        for _ in 1..MAX_PAUSE_ATTEMPTS {
            match self.0.pause_container(container).await {
                // A process that waits for the disk cannot be frozen: the engine then gives up at once, and
                // lets all processes continue.
                Err(error) if error.to_string().contains("unable to freeze") => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                paused => return Ok(paused?),
            }
        }
        Ok(self.0.pause_container(container).await?)
    }

    /// Creates a network without a route to others. Returns the address that this machine has on it.
    pub(crate) async fn create_network(
        &self,
        name: &str,
        labels: HashMap<String, String>,
    ) -> anyhow::Result<Ipv4Addr> {
        let request = NetworkCreateRequest {
            name: name.to_owned(),
            internal: Some(true),
            labels: Some(labels),
            ..NetworkCreateRequest::default()
        };
        self.0.create_network(request).await?;

        let subnets = self.0.inspect_network(name, None).await?.ipam.and_then(|ipam| ipam.config);
        let gateway = subnets.into_iter().flatten().find_map(|subnet| subnet.gateway?.parse().ok());
        gateway.with_context(|| format!("the network {name} has no gateway"))
    }

    /// Adds a container to a network, on which the others find it as `host`.
    pub(crate) async fn connect_network(
        &self,
        network: &str,
        container: &str,
        host: &str,
    ) -> anyhow::Result<()> {
        let endpoint =
            EndpointSettings { aliases: Some(vec![host.to_owned()]), ..EndpointSettings::default() };
        let request =
            NetworkConnectRequest { container: container.to_owned(), endpoint_config: Some(endpoint) };
        Ok(self.0.connect_network(network, request).await?)
    }

    /// Removes a container's interface on a network. Its connections there hang, and are not closed.
    pub(crate) async fn disconnect_network(&self, network: &str, container: &str) -> anyhow::Result<()> {
        let request = NetworkDisconnectRequest { container: container.to_owned(), force: None };
        Ok(self.0.disconnect_network(network, request).await?)
    }

    /// The last lines of a container's output.
    pub(crate) async fn log_tail(&self, container: &str) -> String {
        let options = LogsOptionsBuilder::new().stdout(true).stderr(true).tail("20").build();
        let lines: Vec<_> = self.0.logs(container, Some(options)).collect().await;
        lines.into_iter().flatten().map(|line: LogOutput| line.to_string()).collect()
    }

    /// The running container with these labels (`name=value`), if there is one, and all its labels.
    ///
    /// # Errors
    /// The engine refused.
    pub(crate) async fn find(
        &self,
        labels: &[String],
    ) -> anyhow::Result<Option<(String, HashMap<String, String>)>> {
        let filters = HashMap::from([("label", labels.to_vec())]);
        let options = ListContainersOptionsBuilder::new().filters(&filters).build();
        let found = self.0.list_containers(Some(options)).await?.into_iter().next();
        Ok(found.and_then(|container| Some((container.id?, container.labels.unwrap_or_default()))))
    }

    /// Whether a container exists, running or not.
    ///
    /// # Errors
    /// The engine refused.
    pub(crate) async fn exists(&self, container: &str) -> anyhow::Result<bool> {
        match self.0.inspect_container(container, None).await {
            Ok(_) => Ok(true),
            Err(Error::DockerResponseServerError { status_code: 404, .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

/// Makes testcontainers use a version of the API that the engine knows, because a distribution's engine may
/// be older than the one version that testcontainers requests. Call this while one of its clients exists and
/// has sent no request yet: the version belongs to that client, which this call shares.
pub(crate) fn negotiate_api_version() {
    let agree = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        runtime.block_on(Engine::connect()).ok()
    };
    // Starting a container gives a better error if something is wrong with the engine.
    std::thread::scope(|scope| drop(scope.spawn(|| drop(agree())).join()));
}
