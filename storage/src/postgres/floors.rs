//! Where the scans of this node begin while the server keeps dead rows.
//!
//! Behind an old snapshot, the index entries of ended messages stay at the front of each queue, and a scan
//! from the start reads all of them again. A *floor* is a position below which this node knows of no waiting
//! row. What another node or a late commit puts below it is not lost, but waits until
//! [`old_snapshot`](super::old_snapshot) finds it. Without an old snapshot, there are no floors.

use std::collections::BTreeMap;

use hub_core::fairness::FlowKey;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Priority;
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::error::PgError;
use super::row;

/// The SQL condition that the row `d` of the queue `level.priority` is not below its floor. Both arguments
/// are SQL expressions: `floors` gives the value of [`Floors::to_json`].
pub(super) fn above_floor(floors: &str, target: &str) -> String {
    let floor = format!("{floors}::jsonb -> 'queues' -> ({target} || ' ' || level.priority::text)");
    format!(
        "(d.due, d.id) >= (coalesce(hub_time(coalesce({floor} ->> 0, {floors}::jsonb ->> 'others')::int8), '-infinity'), \
         coalesce(({floor} ->> 1)::uuid, '{}'))",
        Uuid::nil()
    )
}

/// The place of a waiting message in the index of due times.
#[derive(Clone, Debug)]
pub(super) struct QueuePosition {
    pub(super) target: ServiceName,
    pub(super) priority: Priority,
    pub(super) flow: FlowKey,
    /// By the database's clock.
    pub(super) due: Timestamp,
    pub(super) id: MessageId,
}

impl QueuePosition {
    /// Reads the columns `target`, `priority`, `flow`, `due` and `id`.
    pub(super) fn read(row: &PgRow) -> Result<Self, PgError> {
        Ok(Self {
            target: row::service(row, "target")?,
            priority: row::priority(row, "priority")?,
            flow: row::flow(row, "flow")?,
            due: row::time(row, "due")?,
            id: row::message_id(row, "id")?,
        })
    }
}

/// The lowest position in each queue.
#[derive(Default)]
struct LowestPositions(BTreeMap<(ServiceName, Priority), (Timestamp, MessageId)>);

impl LowestPositions {
    fn add(&mut self, QueuePosition { target, priority, due, id, .. }: QueuePosition) {
        let lowest = self.0.entry((target, priority)).or_insert((due, id));
        *lowest = (due, id).min(*lowest);
    }

    fn targets(&self) -> Vec<ServiceName> {
        self.0.keys().map(|(target, _)| target.clone()).collect()
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Floors(Mutex<Option<State>>);

#[derive(Default)]
struct State {
    /// The floor of the queues that `queues` lacks; `None` before the first scan.
    others: Option<Timestamp>,
    queues: LowestPositions,
    /// What has lowered the floors during the current scan, which may not have seen it.
    concurrent: LowestPositions,
    marks: MarkFloor,
}

/// The floor in `key_marks`. It follows the promoted marks one step late, because marks are not committed in
/// the order of their ids.
#[derive(Default)]
struct MarkFloor {
    current: i64,
    next: i64,
    promoted: i64,
}

impl Floors {
    /// Begins to keep floors, or forgets them.
    pub(super) fn set_enabled(&self, is_enabled: bool) {
        let mut state = self.0.lock();
        if is_enabled != state.is_some() {
            *state = is_enabled.then(State::default);
        }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.0.lock().is_some()
    }

    /// The floors of all queues, as a parameter for [`above_floor`].
    pub(super) fn to_json(&self) -> Option<Value> {
        let state = self.0.lock();
        let state = state.as_ref()?;
        let others = state.others?.as_millis();

        let floors = state.queues.0.iter().map(|((target, priority), (due, id))| {
            (format!("{target} {}", priority.get()), json!([due.as_millis(), id.0]))
        });
        Some(json!({"others": others, "queues": Value::Object(floors.collect())}))
    }

    /// The targets that had a due message at the last scan, or have got one below the floors since.
    pub(super) fn targets(&self) -> Vec<ServiceName> {
        self.0.lock().as_ref().map(|state| state.queues.targets()).unwrap_or_default()
    }

    /// Makes sure that scans find these committed rows.
    pub(super) fn lower(&self, positions: impl IntoIterator<Item = QueuePosition>) {
        let mut state = self.0.lock();
        let Some(state) = state.as_mut() else { return };

        for position in positions {
            if state.others.is_some_and(|others| position.due < others) {
                state.queues.add(position.clone());
            }
            state.concurrent.add(position);
        }
    }

    /// Precedes the scan for [`raise`](Self::raise). Returns the targets that it must not leave out.
    pub(super) fn begin_scan(&self) -> Vec<ServiceName> {
        let mut state = self.0.lock();
        let Some(state) = state.as_mut() else { return Vec::new() };

        state.concurrent = LowestPositions::default();
        state.queues.targets()
    }

    /// Takes the result of a scan from the floors: the first row of each queue that is due before `until`.
    pub(super) fn raise(&self, first_rows: Vec<QueuePosition>, until: Timestamp) {
        let mut state = self.0.lock();
        let Some(state) = state.as_mut() else { return };

        state.others = Some(until);
        state.queues = std::mem::take(&mut state.concurrent);
        state.queues.0.retain(|_, (due, _)| *due < until);
        first_rows.into_iter().for_each(|position| state.queues.add(position));

        let marks = &mut state.marks;
        marks.current = std::mem::replace(&mut marks.next, marks.promoted);
    }

    /// The lowest id of a mark that a promotion looks at.
    pub(super) fn first_mark(&self) -> i64 {
        self.0.lock().as_ref().map_or(0, |state| state.marks.current)
    }

    /// Records the highest id of the marks that a promotion has taken.
    pub(super) fn record_promoted_mark(&self, id: i64) {
        if let Some(state) = self.0.lock().as_mut() {
            state.marks.promoted = state.marks.promoted.max(id);
        }
    }

    /// Records the lowest id in the whole table.
    pub(super) fn record_lowest_mark(&self, id: i64) {
        if let Some(State { marks, .. }) = self.0.lock().as_mut() {
            *marks = MarkFloor { current: marks.current.min(id), next: marks.next.min(id), promoted: id };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(due: i64, id: u128) -> QueuePosition {
        QueuePosition {
            target: "stock".parse().unwrap(),
            priority: Priority::new(4).unwrap(),
            flow: FlowKey::UNKNOWN,
            due: Timestamp::from_millis(due),
            id: MessageId(Uuid::from_u128(id)),
        }
    }

    fn enabled() -> Floors {
        let floors = Floors::default();
        floors.set_enabled(true);
        floors
    }

    fn scan(floors: &Floors, found: &[QueuePosition], until: i64) {
        floors.begin_scan();
        floors.raise(found.to_vec(), Timestamp::from_millis(until));
    }

    fn floor(floors: &Floors) -> Value {
        floors.to_json().unwrap()["queues"]["stock 4"].clone()
    }

    #[test]
    fn there_are_floors_only_from_the_first_scan_until_they_are_disabled() {
        let floors = enabled();
        floors.lower([at(5, 1)]);
        assert_eq!(floors.to_json(), None);

        scan(&floors, &[], 100);
        assert_eq!(floors.to_json(), Some(json!({"others": 100, "queues": {}})));

        floors.set_enabled(false);
        assert_eq!(floors.to_json(), None);
    }

    #[test]
    fn a_write_lowers_a_floor_and_never_raises_it() {
        let floors = enabled();
        scan(&floors, &[], 100);

        floors.lower([at(150, 1)]);
        assert_eq!(floor(&floors), Value::Null, "the floor of the others is lower");
        floors.lower([at(50, 3), at(50, 2), at(60, 1)]);
        assert_eq!(floor(&floors), json!([50, Uuid::from_u128(2)]));
    }

    #[test]
    fn a_scan_does_not_raise_a_floor_above_a_concurrent_write() {
        let floors = enabled();
        scan(&floors, &[], 100);

        floors.begin_scan();
        floors.lower([at(150, 1)]);
        floors.raise(vec![at(180, 2)], Timestamp::from_millis(200));
        assert_eq!(floor(&floors)[0], 150);

        scan(&floors, &[at(180, 2)], 300);
        assert_eq!(floor(&floors)[0], 180);
    }

    #[test]
    fn the_floor_of_marks_rises_late_and_falls_at_once() {
        let floors = enabled();
        let after_scan = || {
            scan(&floors, &[], 100);
            floors.first_mark()
        };

        floors.record_promoted_mark(70);
        assert_eq!([after_scan(), after_scan()], [0, 70]);
        floors.record_lowest_mark(40);
        assert_eq!([floors.first_mark(), after_scan(), after_scan()], [40, 40, 40]);
    }
}
