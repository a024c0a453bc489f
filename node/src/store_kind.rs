//! Where a node stores its messages. This is part of the node's identity: if it changed between two starts,
//! messages would seem lost.

use hub_core::port::Group;
use serde::{Deserialize, Serialize};

use crate::config::Config;

/// Where a node stores its messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreKind {
    /// In the data folders of the nodes, as the group `messages`.
    #[default]
    Embedded,
    /// In a database that all nodes share.
    Database,
}

impl StoreKind {
    /// The kind that is configured.
    #[must_use]
    pub const fn from_config(config: &Config) -> Self {
        if config.postgres.url.is_some() { Self::Database } else { Self::Embedded }
    }

    /// The groups of a node with this store.
    #[must_use]
    pub const fn groups(self) -> &'static [Group] {
        match self {
            Self::Embedded => &Group::ALL,
            Self::Database => &[Group::Control],
        }
    }

    /// Whether this is the default, which identity files leave out.
    #[must_use]
    pub const fn is_embedded(&self) -> bool {
        matches!(self, Self::Embedded)
    }

    /// Its description for people.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Embedded => "in the data folders of the nodes",
            Self::Database => "in a database",
        }
    }
}
