//! Starts a container and waits until its server accepts connections.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context;
use testcontainers::bollard::models::{HostConfig, PortBinding};
use testcontainers::core::wait::ExitWaitStrategy;
use testcontainers::core::{Healthcheck, WaitFor};
use testcontainers::runners::AsyncRunner;
use testcontainers::{ContainerAsync, ContainerRequest, GenericImage, ImageExt};
use tokio::sync::Mutex;

use crate::engine::{Engine, negotiate_api_version};
use crate::owner::{self, Owner};
use crate::{Kind, probe};

/// Time limit until a started server accepts connections, on a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(180);

/// The time between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Another process may take a port after it was found free and before the engine uses it.
const MAX_ATTEMPTS: usize = 5;

/// The label with the port on loopback.
pub(crate) const PORT_LABEL: &str = "message-hub.port";

pub(crate) struct ContainerSpec<'a> {
    kind: Kind,
    owner: &'a Owner,
    arguments: Vec<String>,
    labels: Vec<(&'static str, String)>,
}

/// A container that was started.
#[derive(Debug)]
pub(crate) struct RunningContainer {
    pub(crate) container: ContainerAsync<GenericImage>,
    /// Its port on loopback, the same for as long as the container exists.
    pub(crate) port: u16,
}

impl<'a> ContainerSpec<'a> {
    pub(crate) fn new(kind: Kind, owner: &'a Owner) -> Self {
        Self { kind, owner, arguments: Vec::new(), labels: Vec::new() }
    }

    /// Adds arguments for the server.
    pub(crate) fn arguments(mut self, arguments: &[&str]) -> Self {
        self.arguments.extend(arguments.iter().map(|&argument| argument.to_owned()));
        self
    }

    pub(crate) fn label(mut self, name: &'static str, value: &str) -> Self {
        self.labels.push((name, value.to_owned()));
        self
    }

    /// Starts the container and waits until its server accepts connections.
    ///
    /// # Errors
    /// There is no engine or no image, or the server does not start; the error contains its last output.
    pub(crate) async fn start(self) -> anyhow::Result<RunningContainer> {
        let started = run_on_free_port(|port| self.request(port)).await.with_context(|| {
            let image = format!("message-hub/{}:{}", self.kind.name(), self.kind.tag());
            format!("{image} does not start (`deploy/servers test-images` makes it)")
        })?;

        wait_until_ready(self.kind, started.port, started.container.id()).await?;
        Ok(started)
    }

    fn request(&self, port: u16) -> ContainerRequest<GenericImage> {
        let direct = self.kind.direct_ports().iter().map(|inner| (*inner, None));
        let ports = direct.chain([(self.kind.inner_port(), Some(port))]);

        let command = self.kind.command().iter().map(|&word| word.to_owned());
        let mut request = image(self.kind)
            .with_cmd(command.chain(self.arguments.iter().cloned()))
            .with_label(owner::LABEL, self.owner.label())
            .with_label(PORT_LABEL, port.to_string())
            // PostgreSQL's workers share more memory than a container's 64 MiB, and tests use it for disks
            // that can be filled.
            .with_shm_size(1 << 30)
            // Each check would start a process in the container, and nobody reads the result.
            .with_health_check(Healthcheck::none())
            .with_host_config_modifier(move |host| {
                negotiate_api_version();
                publish_on_loopback(host, ports.clone());
            });
        for (name, value) in self.kind.environment() {
            request = request.with_env_var(*name, *value);
        }
        for (name, value) in &self.labels {
            request = request.with_label(*name, value);
        }
        request
    }
}

fn image(kind: Kind) -> GenericImage {
    GenericImage::new(format!("message-hub/{}", kind.name()), kind.tag())
}

/// Publishes each port of a container at its port on loopback. Where there is none, the engine chooses one.
pub(crate) fn publish_on_loopback(
    host: &mut HostConfig,
    ports: impl IntoIterator<Item = (u16, Option<u16>)>,
) {
    let bindings = ports.into_iter().map(|(inner, outer)| {
        let binding = PortBinding {
            host_ip: Some(Ipv4Addr::LOCALHOST.to_string()),
            host_port: outer.map(|port| port.to_string()),
        };
        (format!("{inner}/tcp"), Some(vec![binding]))
    });

    host.publish_all_ports = Some(false);
    host.port_bindings = Some(bindings.collect());
}

/// Starts the container that `request` describes for a free port on loopback.
pub(crate) async fn run_on_free_port(
    request: impl Fn(u16) -> ContainerRequest<GenericImage>,
) -> anyhow::Result<RunningContainer> {
    owner::prepare().await?;

    let mut attempt = 1;
    loop {
        let port = free_port()?;
        match run(request(port)).await {
            Ok(container) => return Ok(RunningContainer { container, port }),
            Err(error) if attempt < MAX_ATTEMPTS && is_port_in_use(&error) => attempt += 1,
            Err(error) => return Err(error),
        }
    }
}

/// Starts one container at a time in a process: the starts share a client, and the first one agrees on its
/// version with the engine.
pub(crate) async fn run(
    request: ContainerRequest<GenericImage>,
) -> anyhow::Result<ContainerAsync<GenericImage>> {
    static ONE: Mutex<()> = Mutex::const_new(());
    let _one = ONE.lock().await;
    Ok(request.start().await?)
}

/// Empties the data folder of a container that is not running.
///
/// # Errors
/// The engine refused, or a file could not be deleted.
pub(crate) async fn wipe_data_dir(kind: Kind, container: &str) -> anyhow::Result<()> {
    let owner = Owner::current()?;
    let from = container.to_owned();
    let deleted = WaitFor::exit(ExitWaitStrategy::new().with_exit_code(0));
    let request = image(kind)
        .with_wait_for(deleted)
        .with_entrypoint("find")
        .with_cmd([kind.data_dir(), "-mindepth", "1", "-delete"])
        .with_label(owner::LABEL, owner.label())
        .with_host_config_modifier(move |host| {
            negotiate_api_version();
            host.volumes_from = Some(vec![from.clone()]);
        });
    run(request).await.context("emptying a volume")?.rm().await?;
    Ok(())
}

/// Waits until the server accepts connections.
///
/// # Errors
/// This takes too long; the error contains the server's last output.
pub(crate) async fn wait_until_ready(kind: Kind, port: u16, container: &str) -> anyhow::Result<()> {
    let ready = async {
        while !probe::is_ready(kind, port).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(READY_TIMEOUT, ready).await.is_err() {
        let words = Engine::get().await?.log_tail(container).await;
        anyhow::bail!(
            "{} accepts no connections after {READY_TIMEOUT:?}; its last output: {words}",
            kind.name()
        );
    }
    Ok(())
}

fn is_port_in_use(error: &anyhow::Error) -> bool {
    let text = format!("{error:#}");
    text.contains("port is already allocated") || text.contains("address already in use")
}

/// A free port on loopback, below those that the kernel assigns to outgoing connections. Otherwise, a client
/// that keeps trying the port of a stopped server could be assigned that same port, and connect to itself.
fn free_port() -> anyhow::Result<u16> {
    const FIRST: u16 = 20_000;
    const COUNT: u32 = 12_000;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Away from the ports of other test processes, whose ids are close together.
    let start = std::process::id().wrapping_mul(31) % COUNT;
    for _ in 0..COUNT {
        let step = NEXT.fetch_add(1, Ordering::Relaxed) % COUNT;
        let port = FIRST + u16::try_from((start + step) % COUNT)?;
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            return Ok(port);
        }
    }
    anyhow::bail!("no port from {FIRST} on is free")
}
