//! Ten banks as participants of sagas. They refuse a tenth of the actions, and one call in twenty fails after
//! its work.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;
use serde_json::{Value, json};

pub(super) const BANKS: usize = 10;
/// The steps of a transfer with what each adds to its bank. The last one is the pivot.
const STEPS: [(&str, i64); 3] = [("withdraw", -10), ("fee", 1), ("deposit", 9)];

pub(super) fn transfer(number: usize) -> Value {
    let message = |amount: i64| json!({ "message_type": "book", "content": amount });
    let steps = STEPS.iter().enumerate().map(|(index, (name, amount))| {
        let is_pivot = index == STEPS.len() - 1;
        json!({
            "name": name,
            "target_service": format!("bank-{}", (number + 3 * index) % BANKS),
            "action": message(*amount),
            "compensation": (!is_pivot).then(|| message(-amount)),
            "pivot": is_pivot,
        })
    });
    json!({ "steps": steps.collect::<Vec<_>>() })
}

#[derive(Deserialize)]
pub(super) struct Booking {
    target_service: String,
    content: i64,
    saga: SagaContext,
}

#[derive(Deserialize)]
struct SagaContext {
    id: String,
    step: String,
    phase: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Row {
    Done,
    Refused,
    Compensated,
}

#[derive(Default)]
pub(super) struct Banks {
    balances: BTreeMap<String, i64>,
    /// By saga and step.
    rows: HashMap<String, BTreeMap<String, Row>>,
    calls: usize,
    actions: usize,
    repeats: usize,
}

impl Banks {
    /// Returns the status of the response.
    pub(super) fn book(&mut self, Booking { target_service, content, saga }: Booking) -> u16 {
        let rows = self.rows.entry(saga.id).or_default();
        let is_action = saga.phase == "action";
        let old = rows.get(&saga.step).copied();
        let new = match (is_action, old) {
            (true, None) => {
                self.actions += 1;
                if self.actions.is_multiple_of(10) { Row::Refused } else { Row::Done }
            }
            (false, None | Some(Row::Done)) => Row::Compensated,
            (_, Some(row)) => row,
        };
        rows.insert(saga.step, new);
        if (old == Some(Row::Done)) != (new == Row::Done) {
            *self.balances.entry(target_service).or_default() += content;
        }
        self.repeats += usize::from(is_action && old.is_some());
        self.calls += 1;
        match new {
            _ if self.calls.is_multiple_of(20) => 500,
            Row::Refused | Row::Compensated if is_action => 422,
            _ => 200,
        }
    }

    /// Checks the books against the status that each saga's client has got.
    pub(super) fn verify(&self, outcomes: &HashMap<String, String>) -> anyhow::Result<()> {
        let compensated = outcomes.values().filter(|status| *status == "compensated").count();
        anyhow::ensure!(
            self.repeats > 0 && (1..outcomes.len()).contains(&compensated),
            "too little happened"
        );
        anyhow::ensure!(self.balances.values().sum::<i64>() == 0, "the sum has changed: {:?}", self.balances);
        anyhow::ensure!(
            self.rows.keys().all(|id| outcomes.contains_key(id)),
            "a repeated request started a second saga"
        );
        for (id, status) in outcomes {
            let done =
                self.rows.get(id).map_or(0, |rows| rows.values().filter(|row| **row == Row::Done).count());
            anyhow::ensure!(
                done == if status == "completed" { STEPS.len() } else { 0 },
                "{id} is {status} with {done} steps done"
            );
        }
        Ok(())
    }
}
