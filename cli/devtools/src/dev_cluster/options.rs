//! Options of a cluster on this machine.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use secrecy::SecretString;

/// Options of a cluster on this machine.
#[derive(Clone, Debug)]
pub struct Options {
    /// The binary of the nodes.
    pub program: PathBuf,
    /// How many nodes, 1 to 9.
    pub nodes: usize,
    /// The address on which the nodes serve REST. Between each other, they always use loopback.
    pub listen: IpAddr,
    /// First REST port; each further node uses the next one. Ports between nodes are 100 higher. 0 chooses
    /// free ports.
    pub base_port: u16,
    /// Folder for the data. `None`: a temporary folder that is removed with the cluster.
    pub data: Option<PathBuf>,
    /// The key that signs tokens. `None`: one that is kept with the data.
    pub key: Option<SecretString>,
    /// Whether calls need a token.
    pub auth: bool,
    /// Heartbeat and election times: `default`, `fast` or `wan`.
    pub profile: Option<String>,
    /// Further settings, `section.key=value`. Paths in them start at the root, since each node runs in its
    /// own folder.
    pub settings: Vec<String>,
    /// Further environment variables of the nodes, such as `DATABASE_URL`.
    pub environment: Vec<(String, SecretString)>,
    /// How long the cluster may take to form.
    pub ready_timeout: Duration,
    /// Authorities (PEM) to trust for the nodes' certificates, if the settings turn on HTTPS.
    pub authorities: Option<Vec<u8>>,
}

impl Options {
    /// Options for nodes of the binary `program` on free ports, in a temporary folder.
    #[must_use]
    pub fn new(program: PathBuf, nodes: usize) -> Self {
        Self {
            program,
            nodes,
            listen: Ipv4Addr::LOCALHOST.into(),
            base_port: 0,
            data: None,
            key: None,
            auth: true,
            profile: None,
            settings: Vec::new(),
            environment: Vec::new(),
            ready_timeout: Duration::from_secs(60),
            authorities: None,
        }
    }
}
