//! The flags of `serve`; `config check` and `config show` take the same.

use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use hub_core::parse;

use super::Inputs;
use super::value::Raw;

/// Settings given as flags, and options for a single start.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ServeFlags {
    /// Configuration file [default: message-hub.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "MESSAGE_HUB_CONFIG", value_parser = file_name())]
    pub config: Option<PathBuf>,
    /// Data folder [default: message-hub-data]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Address of the REST interface [default: 127.0.0.1:8200]; port 0 takes a free one
    #[arg(long, value_name = "ADDR:PORT")]
    pub rest: Option<String>,
    /// Base URL under which others reach the REST interface [default: made from --rest]
    #[arg(long, value_name = "URL")]
    pub rest_advertise: Option<String>,
    /// Address for other nodes [default: 127.0.0.1:8300]; port 0 takes a free one
    #[arg(long, value_name = "ADDR:PORT")]
    pub raft: Option<String>,
    /// Address under which other nodes reach this one [default: made from --raft]
    #[arg(long, value_name = "HOST:PORT")]
    pub raft_advertise: Option<String>,
    /// Heartbeat and election times: default, fast or wan
    #[arg(long, value_name = "PROFILE")]
    pub raft_profile: Option<String>,
    /// Join the cluster of this node; may be given several times
    #[arg(long, value_name = "HOST:PORT")]
    pub join: Vec<String>,
    /// Form a cluster of this many nodes, together with --peers
    #[arg(long, value_name = "N")]
    pub expect: Option<u16>,
    /// The nodes that form the cluster, this one included, or one DNS name that resolves to all
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub peers: Vec<String>,
    /// The second node becomes a voter at once
    #[arg(long)]
    pub two_nodes: bool,
    /// Allow unencrypted traffic between nodes beyond the loopback interface
    #[arg(long)]
    pub plain_peers: bool,
    /// Join as a new node if the cluster can no longer use this node's data; the old data is then set aside
    #[arg(long)]
    pub rejoin: bool,
    /// Disable authentication: anyone may do everything, without a token
    #[arg(long)]
    pub no_auth: bool,
    /// Log level: error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// Log format: auto, text or json
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<String>,
    /// Any setting; may be given several times
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
}

/// Takes a file name. An empty variable is accepted and names no file.
#[must_use]
pub fn file_name() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

impl ServeFlags {
    /// All layers: these flags over the environment of this process.
    #[must_use]
    pub fn inputs(&self) -> Inputs {
        let file = self.config.clone().filter(|path| !path.as_os_str().is_empty());
        let mut inputs = Inputs { file, flags: self.overrides(), ..Inputs::default() };
        let named = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        for (name, value) in named {
            match parse::utf8(value.as_bytes()) {
                Ok(value) => inputs.env.push((name, value.to_owned())),
                Err(error) => inputs.garbled.push((name, error)),
            }
        }
        inputs
    }

    /// The flags as settings.
    #[must_use]
    pub fn overrides(&self) -> Vec<(String, Raw, String)> {
        let mut found: Vec<(String, Raw, String)> = Vec::new();
        let mut put = |path: &str, raw: Raw, flag: &str| found.push((path.to_owned(), raw, flag.to_owned()));
        for setting in &self.set {
            let (path, value) = setting.split_once('=').unwrap_or((setting, ""));
            put(path.trim(), Raw::Text(value.trim().to_owned()), "--set");
        }
        let data = self.data.as_ref().map(|path| path.to_string_lossy().into_owned());
        let texts = [
            ("node.data", data.as_ref(), "--data"),
            ("rest.listen", self.rest.as_ref(), "--rest"),
            ("rest.advertise", self.rest_advertise.as_ref(), "--rest-advertise"),
            ("raft.listen", self.raft.as_ref(), "--raft"),
            ("raft.advertise", self.raft_advertise.as_ref(), "--raft-advertise"),
            ("raft.profile", self.raft_profile.as_ref(), "--raft-profile"),
            ("log.level", self.log_level.as_ref(), "--log-level"),
            ("log.format", self.log_format.as_ref(), "--log-format"),
        ];
        for (path, text, flag) in texts {
            if let Some(text) = text {
                put(path, Raw::Text(text.clone()), flag);
            }
        }
        for (path, list, flag) in
            [("raft.join", &self.join, "--join"), ("raft.peers", &self.peers, "--peers")]
        {
            if !list.is_empty() {
                put(path, Raw::List(list.iter().cloned().map(Raw::Text).collect()), flag);
            }
        }
        if let Some(count) = self.expect {
            put("raft.expect", Raw::Integer(count.into()), "--expect");
        }
        let switches = [
            ("raft.two_nodes", self.two_nodes, true, "--two-nodes"),
            ("raft.plain_peers", self.plain_peers, true, "--plain-peers"),
            ("auth.enabled", self.no_auth, false, "--no-auth"),
        ];
        for (path, given, value, flag) in switches {
            if given {
                put(path, Raw::Bool(value), flag);
            }
        }
        found
    }
}
