//! The identity of a node. It outlives the process and every address.

use hub_core::id::NodeId;
use hub_storage::copy::Origin;
use serde::{Deserialize, Serialize};

use crate::store_kind::StoreKind;

/// The format of the identity file that this version writes.
pub(crate) const VERSION: u32 = 1;

/// The identity of a node. It outlives the process and every address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// Format of this file.
    version: u32,
    /// The cluster it belongs to; `None` until it is admitted.
    #[serde(with = "hex_id")]
    pub cluster: Option<u128>,
    /// Its id; `None` until it is admitted.
    pub node: Option<NodeId>,
    /// Random, created once: distinguishes a copy of the folder from a restart.
    #[serde(with = "hex_id")]
    incarnation: Option<u128>,
    /// It founds the cluster: its log starts with the first membership.
    pub founder: bool,
    /// The cluster knows the node, so its logs hold something: they must never be empty again.
    pub established: bool,
    /// Its cluster's generation: 1, plus one for each recovery; 0 before it belongs to a cluster.
    pub generation: u64,
    /// How far a recovery has come, if one is under way.
    pub recovery: Option<Recovery>,
    /// The number of nodes that form its cluster: no write is accepted before a majority of them votes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forming: Option<u16>,
    /// Where its messages are stored.
    #[serde(default, skip_serializing_if = "StoreKind::is_embedded")]
    pub store: StoreKind,
    /// The log entry up to which its messages were copied from its folder into a database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied: Option<u64>,
}

/// How far a recovery has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Recovery {
    /// The logs may be partly rebuilt: the recovery must be repeated.
    Begun,
    /// The logs are rebuilt; the nodes left behind are still members.
    Rebuilt,
    /// A backup is being restored into the folder: parts of it may be missing.
    Restoring,
}

impl Identity {
    /// The identity of a node that joins: it has no id yet.
    #[must_use]
    pub const fn joiner(incarnation: u128, store: StoreKind) -> Self {
        Self {
            version: VERSION,
            cluster: None,
            node: None,
            incarnation: Some(incarnation),
            founder: false,
            established: false,
            generation: 0,
            recovery: None,
            forming: None,
            store,
            copied: None,
        }
    }

    /// The same node, as the first of a new cluster.
    #[must_use]
    pub fn as_founder(&self, cluster: u128) -> Self {
        Self { founder: true, ..self.admitted(cluster, NodeId(1), 1) }
    }

    /// The same node, admitted to a cluster of this generation.
    #[must_use]
    pub fn admitted(&self, cluster: u128, node: NodeId, generation: u64) -> Self {
        Self { cluster: Some(cluster), node: Some(node), generation, ..self.clone() }
    }

    /// The same node, about to become a cluster of one, with a generation of its own.
    #[must_use]
    pub fn recovering(&self) -> Self {
        let begun = self.recovery == Some(Recovery::Begun);
        let generation = if begun { self.generation } else { self.generation + 1 };
        Self { generation, recovery: Some(Recovery::Begun), ..self.clone() }
    }

    /// The same node with its logs rebuilt. If the control state was lost, it founds its cluster again.
    #[must_use]
    pub fn rebuilt(&self, control_lost: bool) -> Self {
        let founder = self.founder || control_lost;
        let established = self.established && !control_lost;
        Self { recovery: Some(Recovery::Rebuilt), founder, established, ..self.clone() }
    }

    /// The identity of a node whose state will come from a backup.
    #[must_use]
    pub fn restoring(incarnation: u128, cluster: u128, generation: u64, store: StoreKind) -> Self {
        let recovery = Some(Recovery::Restoring);
        Self { cluster: Some(cluster), generation, recovery, ..Self::joiner(incarnation, store) }
    }

    /// The same node, once the whole backup is restored.
    #[must_use]
    pub fn restored(&self, node: NodeId) -> Self {
        Self { node: Some(node), established: true, ..self.recovered() }
    }

    /// The same node, once its recovery is complete.
    #[must_use]
    pub fn recovered(&self) -> Self {
        Self { recovery: None, ..self.clone() }
    }

    /// The same node, in a cluster formed by this many nodes.
    #[must_use]
    pub fn forming(&self, expect: u16) -> Self {
        Self { forming: (expect > 1).then_some(expect), ..self.clone() }
    }

    /// The same node, known to its cluster, which is formed.
    #[must_use]
    pub fn established(&self) -> Self {
        Self { established: true, forming: None, ..self.clone() }
    }

    /// The same node, with its messages in this store.
    #[must_use]
    pub fn with_store(&self, store: StoreKind) -> Self {
        Self { store, ..self.clone() }
    }

    /// The same node, with its messages in a database, copied up to this log entry.
    #[must_use]
    pub fn moved(&self, entry: u64) -> Self {
        Self { store: StoreKind::Database, copied: Some(entry), ..self.clone() }
    }

    /// The origin of the messages that were copied from its folder into a database.
    #[must_use]
    pub fn origin(&self) -> Option<Origin> {
        Some(Origin { cluster: self.cluster?, node: self.node?.0, entry: self.copied? })
    }

    /// See [`hub_core::control::Member::incarnation`].
    #[must_use]
    pub fn incarnation(&self) -> u128 {
        self.incarnation.unwrap_or_default()
    }
}

/// Ids of 128 bits as 32 hexadecimal digits.
mod hex_id {
    use serde::{Deserialize, Deserializer, Serializer};

    #[expect(clippy::ref_option, reason = "the shape that serde asks for")]
    pub(super) fn serialize<S: Serializer>(id: &Option<u128>, serializer: S) -> Result<S::Ok, S::Error> {
        match id {
            Some(id) => serializer.collect_str(&format_args!("{id:032x}")),
            None => serializer.serialize_none(),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u128>, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        text.map(|text| u128::from_str_radix(&text, 16).map_err(serde::de::Error::custom)).transpose()
    }
}
