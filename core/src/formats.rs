//! Which formats the cluster writes. Every version reads what earlier ones wrote, but serves only with its
//! own formats or those of the last release. A cluster raises older ones by itself. It writes the newest ones
//! once an operator has finished the upgrade: until then each node can go back to the last release.

use serde::{Deserialize, Serialize};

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
    /// Version 0.7 and later.
    V0_7,
}

impl Formats {
    /// The formats of this version.
    pub const NEWEST: Self = Self::V0_7;

    /// The formats of the last release. A node serves with none that are older, so only state machines, which
    /// replay old logs, need to know about those.
    pub const OLDEST_SERVED: Self = Self::V0_6;

    const ALL: [Self; 7] =
        [Self::V0_1, Self::V0_2, Self::V0_3, Self::V0_4, Self::V0_5, Self::V0_6, Self::V0_7];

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
            Self::V0_7 => "0.7.0",
        }
    }

    /// The newest formats that a version of the hub can read. Anything that is not a version counts as the
    /// first.
    #[must_use]
    pub fn supported_by(version: &str) -> Self {
        let can = |formats: &Self| major_minor(version) >= major_minor(formats.min_version());
        Self::ALL.into_iter().rev().find(can).unwrap_or_default()
    }

    /// The refusal of a request that needs these formats before they are written.
    #[must_use]
    pub fn upgrade_required_message(self) -> String {
        let since = self.min_version();
        format!(
            "needs a finished upgrade: once every node runs {since} or newer and you will not roll back, run \
             `message-hub cluster upgrade --finish`"
        )
    }

    pub(crate) fn number(self) -> u16 {
        Self::ALL.iter().zip(1..).find(|(formats, _)| **formats == self).map_or(0, |(_, number)| number)
    }

    pub(crate) fn from_number(number: u16) -> Option<Self> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }
}

/// The major and minor version. Patch releases change no format.
fn major_minor(version: &str) -> [Option<u32>; 2] {
    let mut parts = version.splitn(3, '.').map(|part| part.parse().ok());
    [parts.next().flatten(), parts.next().flatten()]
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
            ("0.7.0", Formats::V0_7),
            ("0.10.0", Formats::V0_7),
            ("1.0.0", Formats::V0_7),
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
