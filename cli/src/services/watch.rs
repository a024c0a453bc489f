//! `services watch`: prints the services again whenever one changes.

use message_hub_client::push_query;

use super::{BASE, LIST};
use crate::watch::ListWatch;

/// Show the services now and whenever one changes, until interrupted.
#[derive(Debug, clap::Args)]
pub(super) struct Watch {
    /// Only with this tag.
    #[arg(long)]
    tag: Option<String>,
    /// Only with this status.
    #[arg(long)]
    status: Option<String>,
}

impl Watch {
    /// The list to watch.
    pub(super) fn list_watch(&self) -> ListWatch {
        let mut path = format!("{BASE}/watch");
        for (name, value) in [("tag", &self.tag), ("status", &self.status)] {
            if let Some(value) = value {
                push_query(&mut path, name, value);
            }
        }
        ListWatch { path, columns: LIST }
    }
}
