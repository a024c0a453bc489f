//! The timeline of a server, and how markers carry it to all nodes.
//!
//! A marker's writer is a UUID of version 8, whose layout is free. It begins with the timeline on which the
//! marker was written. So the control state tells a former primary from a standby that was promoted too
//! early, also after a restart of every node.

use uuid::{Builder, Uuid, Version};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timeline {
    /// The low bits of the system identifier, which is the same for a primary and its standbys.
    system: u32,
    /// Rises with each promotion.
    pub(super) number: u16,
}

impl Timeline {
    pub(super) fn new(system_identifier: i64, number: i64) -> Self {
        Self { system: system_identifier as u32, number: number.try_into().unwrap_or(u16::MAX) }
    }

    /// `None` for a random id: that of version 0.4, or of a server that does not tell its timeline.
    pub(super) fn of_writer(writer: Uuid) -> Option<Self> {
        let (system, number, ..) = writer.as_fields();
        (writer.get_version() == Some(Version::Custom)).then_some(Self { system, number })
    }

    /// A writer's id that keeps 74 bits of `random`.
    pub(super) fn writer(self, random: Uuid) -> Uuid {
        let (.., middle, end) = random.as_fields();
        Builder::from_fields(self.system, self.number, middle, end).with_version(Version::Custom).into_uuid()
    }

    pub(super) const fn precedes(self, other: Self) -> bool {
        self.system == other.system && self.number < other.number
    }
}

#[cfg(test)]
mod tests {
    use uuid::uuid;

    use super::*;

    #[test]
    fn the_id_of_a_writer_carries_the_timeline_in_a_fixed_layout() {
        let random = uuid!("aaaaaaaa-bbbb-4ccc-9ddd-eeeeeeeeeeee");
        let timeline = Timeline::new(0x7000_0000_1234_5678, 3);

        assert_eq!(timeline.writer(random), uuid!("12345678-0003-8ccc-9ddd-eeeeeeeeeeee"));
        assert_eq!(Timeline::of_writer(timeline.writer(random)), Some(timeline));
        assert_eq!(Timeline::of_writer(random), None);
    }
}
