//! Which formats the cluster writes. Every version reads what earlier ones wrote. A newer format is written only after an
//! operator has finished the upgrade: until then each node can go back to the version before.

use serde::{Deserialize, Serialize};

use super::requests::CachedReply;
use super::{Member, Refusal, State};
use crate::id::NodeId;

/// What one version, and all after it, can read. Ordered by version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Formats {
    /// The formats of the first release.
    #[default]
    V0_1,
    /// Version 0.2 and later.
    V0_2,
    /// Version 0.3 and later.
    V0_3,
    /// Version 0.4 and later.
    V0_4,
    /// Version 0.5 and later.
    V0_5,
    /// Version 0.6 and later.
    V0_6,
}

impl Formats {
    /// The formats of this version.
    pub const NEWEST: Self = Self::V0_6;

    const ALL: [Self; 6] = [Self::V0_1, Self::V0_2, Self::V0_3, Self::V0_4, Self::V0_5, Self::V0_6];

    /// The first version of the hub that can read them.
    #[must_use]
    pub const fn min_version(self) -> &'static str {
        match self {
            Self::V0_1 => "0.1.0",
            Self::V0_2 => "0.2.0",
            Self::V0_3 => "0.3.0",
            Self::V0_4 => "0.4.0",
            Self::V0_5 => "0.5.0",
            Self::V0_6 => "0.6.0",
        }
    }

    /// The newest formats that a version of the hub can read. Anything that is not a version counts as the first.
    #[must_use]
    pub fn supported_by(version: &str) -> Self {
        let can = |formats: &Self| major_minor(version) >= major_minor(formats.min_version());
        Self::ALL.into_iter().rev().find(can).unwrap_or_default()
    }

    /// The refusal of a request that needs these formats before they are written.
    #[must_use]
    pub fn upgrade_required_message(self) -> String {
        let since = self.min_version();
        format!("needs every node to run {since} or newer, for good: `message-hub cluster upgrade --finish`")
    }

    pub(super) fn number(self) -> u16 {
        Self::ALL.iter().zip(1..).find(|(formats, _)| **formats == self).map_or(0, |(_, number)| number)
    }

    pub(super) fn from_number(number: u16) -> Option<Self> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }
}

/// The major and minor version. Patch releases change no format.
fn major_minor(version: &str) -> [Option<u32>; 2] {
    let mut parts = version.splitn(3, '.').map(|part| part.parse().ok());
    [parts.next().flatten(), parts.next().flatten()]
}

impl State {
    /// The nodes whose version cannot read these formats.
    pub fn too_old_for(&self, formats: Formats) -> impl Iterator<Item = &Member> {
        self.members.values().filter(move |member| Formats::supported_by(&member.version) < formats)
    }
}

/// `FinishUpgrade`. Formats are never taken back.
pub(super) fn finish_upgrade(state: &mut State, formats: Formats) -> Result<CachedReply, Refusal> {
    let old: Vec<NodeId> = state.too_old_for(formats).map(|member| member.id).collect();
    if formats <= state.formats {
        return Ok(CachedReply::Done);
    }
    if old.is_empty() {
        // Dead letters get their grace period once, when the cluster begins to delete them.
        if state.formats == Formats::V0_1 {
            state.upgraded_at = Some(state.clock);
        }
        state.formats = formats;
        return Ok(CachedReply::Done);
    }
    let nodes = old.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let since = formats.min_version();
    Err(Refusal::Invalid {
        field: "/formats".into(),
        problem: format!("cannot be read by nodes that run a version before {since}: {nodes}").into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_reads_the_formats_of_all_before_it() {
        for (version, formats) in [
            ("0.1.0", Formats::V0_1),
            ("0.1.9", Formats::V0_1),
            ("0.2.0", Formats::V0_2),
            ("0.2.1-rc.1+7", Formats::V0_2),
            ("0.3.0", Formats::V0_3),
            ("0.4.0", Formats::V0_4),
            ("0.5.0", Formats::V0_5),
            ("0.6.0", Formats::V0_6),
            ("0.10.0", Formats::V0_6),
            ("1.0.0", Formats::V0_6),
            ("", Formats::V0_1),
            ("main", Formats::V0_1),
        ] {
            assert_eq!(Formats::supported_by(version), formats, "{version:?}");
        }
        assert!(Formats::ALL.is_sorted() && Formats::ALL.last() == Some(&Formats::NEWEST));
        for formats in Formats::ALL {
            assert_eq!(Formats::supported_by(formats.min_version()), formats);
            assert_eq!(Formats::from_number(formats.number()), Some(formats));
        }
        assert_eq!((Formats::from_number(0), Formats::from_number(99)), (None, None));
    }
}
