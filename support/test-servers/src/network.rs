//! A test's own network, on which containers find each other by name.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::engine::Engine;
use crate::owner::{self, Owner};

/// A network that is removed when this process has ended. Containers join it with a second interface, so a
/// test still reaches the published port of one that it has disconnected.
#[derive(Clone, Debug)]
pub struct Network {
    name: String,
    gateway: Ipv4Addr,
}

impl Network {
    /// Creates a network without containers.
    ///
    /// # Errors
    /// There is no Docker engine, or it has no free range of addresses.
    pub async fn create() -> anyhow::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        owner::prepare().await?;

        let owner = Owner::current()?;
        let name = format!(
            "message-hub-{}-{}",
            owner.label().replace(':', "-"),
            NEXT.fetch_add(1, Ordering::Relaxed)
        );
        let labels = HashMap::from([(owner::LABEL.to_owned(), owner.label().to_owned())]);

        let gateway = Engine::get().await?.create_network(&name, labels).await?;
        Ok(Self { name, gateway })
    }

    /// The address at which its containers reach this machine.
    pub fn gateway(&self) -> Ipv4Addr {
        self.gateway
    }

    pub(crate) async fn connect(&self, container: &str, host: &str) -> anyhow::Result<()> {
        Engine::get().await?.connect_network(&self.name, container, host).await
    }

    pub(crate) async fn disconnect(&self, container: &str) -> anyhow::Result<()> {
        Engine::get().await?.disconnect_network(&self.name, container).await
    }
}
