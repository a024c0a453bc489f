//! A node of the hub in a container, which can be killed, frozen, disconnected and replaced.

use std::net::Ipv4Addr;

use testcontainers::core::Healthcheck;
use testcontainers::{ContainerAsync, ContainerRequest, GenericImage, ImageExt};

use crate::Network;
use crate::engine::{Engine, negotiate_api_version};
use crate::launch::{self, RunningContainer};
use crate::owner::{self, Owner};

const REST_PORT: u16 = 8200;
const RAFT_PORT: u16 = 8300;

/// The nodes of one cluster. They run as in `deploy/compose/compose.yaml`.
#[derive(Clone, Debug)]
pub struct HubSpec {
    /// The image, as `name:tag`.
    pub image: String,
    /// Where the nodes find each other, and their servers.
    pub network: Network,
    /// The name of each node on that network.
    pub hosts: Vec<String>,
    /// The environment variables of each node.
    pub environment: Vec<(&'static str, String)>,
}

impl HubSpec {
    fn request(&self, host: &str, port: u16, owner: &Owner) -> ContainerRequest<GenericImage> {
        let (name, tag) = self.image.rsplit_once(':').unwrap_or((&self.image, "latest"));
        let peers: Vec<_> = self.hosts.iter().map(|host| format!("{host}:{RAFT_PORT}")).collect();
        let command = format!(
            "serve --raft 0.0.0.0:{RAFT_PORT} --plain-peers --expect {} --peers {}",
            peers.len(),
            peers.join(",")
        );

        let request = GenericImage::new(name, tag)
            .with_cmd(command.split(' '))
            .with_env_var("MESSAGE_HUB_RAFT__ADVERTISE", format!("{host}:{RAFT_PORT}"))
            .with_env_var("MESSAGE_HUB_REST__ADVERTISE", loopback_url(port))
            .with_label(owner::LABEL, owner.label())
            .with_readonly_rootfs(true)
            .with_cap_drop("ALL")
            .with_health_check(Healthcheck::none())
            .with_host_config_modifier(move |config| {
                negotiate_api_version();
                launch::publish_on_loopback(config, [(REST_PORT, Some(port))]);
                // Otherwise, the engine asks the machine's name servers for the name of a container that is
                // down.
                config.dns = Some(vec![Ipv4Addr::LOCALHOST.to_string()]);
            });
        self.environment.iter().fold(request, |request, (name, value)| request.with_env_var(*name, value))
    }
}

fn loopback_url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// A node in its own container, which is removed with its volume when this is dropped. Drop it inside the
/// async runtime.
#[derive(Debug)]
pub struct HubContainer {
    spec: HubSpec,
    host: String,
    port: u16,
    container: ContainerAsync<GenericImage>,
}

impl HubContainer {
    /// Starts the node `host` with an empty volume. It becomes ready once its peers run, too.
    ///
    /// # Errors
    /// There is no Docker engine or no such image.
    pub async fn launch(spec: &HubSpec, host: &str) -> anyhow::Result<Self> {
        let owner = Owner::current()?;
        let RunningContainer { container, port } =
            launch::run_on_free_port(|port| spec.request(host, port, &owner)).await?;

        let node = Self { spec: spec.clone(), host: host.to_owned(), port, container };
        node.connect().await?;
        Ok(node)
    }

    /// Its name on the network.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Base URL of its REST interface on loopback. It stays the same when the container is replaced.
    pub fn url(&self) -> String {
        loopback_url(self.port)
    }

    /// Ends it with SIGKILL.
    ///
    /// # Errors
    /// It is not running.
    pub async fn kill(&self) -> anyhow::Result<()> {
        Engine::get().await?.kill(self.container.id()).await
    }

    /// Its exit code; `None` while it runs.
    ///
    /// # Errors
    /// The engine refused.
    pub async fn exit_code(&self) -> anyhow::Result<Option<i64>> {
        Ok(self.container.exit_code().await?)
    }

    /// Starts it after [`Self::kill`], with its data.
    ///
    /// # Errors
    /// The engine refused.
    pub async fn start(&self) -> anyhow::Result<()> {
        Ok(self.container.start().await?)
    }

    /// After [`Self::kill`], starts a new container with an empty volume in its place.
    ///
    /// # Errors
    /// The old container still runs, and so has the port.
    pub async fn replace(&mut self) -> anyhow::Result<()> {
        let new = launch::run(self.spec.request(&self.host, self.port, &Owner::current()?)).await?;
        let old = std::mem::replace(&mut self.container, new);

        self.connect().await?;
        Ok(old.rm().await?)
    }

    /// Freezes it: connections stay open, but nothing is answered.
    ///
    /// # Errors
    /// It is not running.
    pub async fn pause(&self) -> anyhow::Result<()> {
        Engine::get().await?.pause(self.container.id()).await
    }

    /// Lets it continue after [`Self::pause`].
    ///
    /// # Errors
    /// It is not paused.
    pub async fn unpause(&self) -> anyhow::Result<()> {
        Ok(self.container.unpause().await?)
    }

    /// Cuts it off from its peers and servers. Clients still reach it.
    ///
    /// # Errors
    /// It is not connected.
    pub async fn disconnect(&self) -> anyhow::Result<()> {
        self.spec.network.disconnect(self.container.id()).await
    }

    /// Ends [`Self::disconnect`].
    ///
    /// # Errors
    /// It is connected.
    pub async fn connect(&self) -> anyhow::Result<()> {
        self.spec.network.connect(self.container.id(), &self.host).await
    }

    /// All that this container has printed.
    ///
    /// # Errors
    /// The engine refused.
    pub async fn log(&self) -> anyhow::Result<Vec<u8>> {
        Ok([self.container.stdout_to_vec().await?, self.container.stderr_to_vec().await?].concat())
    }
}
