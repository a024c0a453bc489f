//! Counts and prints what became of the rows.

use std::collections::BTreeMap;

use hub_types::problem::strip_errors_hint;
use message_hub_client::Problem;
use serde_json::json;
use uuid::Uuid;

use crate::{Exit, Failure, Output, output};

/// How many causes of refusals a table shows. JSON has all.
const MAX_PRINTED_CAUSES: usize = 20;

#[derive(Default)]
pub(super) struct Report {
    pub(super) selected: u64,
    pub(super) imported: u64,
    pub(super) imported_before: u64,
    pub(super) unknown: Vec<Uuid>,
    /// The rows by the cause of their refusal.
    refusals: BTreeMap<String, Vec<Uuid>>,
    refused: u64,
}

impl Report {
    pub(super) fn new(selected: u64) -> Self {
        Self { selected, ..Self::default() }
    }

    pub(super) fn add_refusal(&mut self, row: Uuid, problem: &Problem) {
        self.refused += 1;
        self.refusals.entry(strip_errors_hint(&problem.to_string())).or_default().push(row);
    }

    pub(super) fn done(&self) -> u64 {
        self.imported + self.imported_before + self.refused + self.unknown.len() as u64
    }

    pub(super) fn print(&self, printer: Output) -> Result<(), Failure> {
        let Self { imported, imported_before, refused, unknown, refusals, .. } = self;
        if printer.is_table() {
            for (cause, rows) in refusals.iter().take(MAX_PRINTED_CAUSES) {
                output::note(&format!("{}: {cause}", describe(rows)));
            }
            if *refused > 0 {
                output::note(
                    "remove the causes, and run the command again. `--output json` lists all refused rows",
                );
            }
        }
        if !unknown.is_empty() {
            output::note(&format!(
                "{}: the outcome is unknown. An earlier run was interrupted while it sent them, over 23 hours ago or with a token \
                 of another service. --resend-unknown sends them again, so they may arrive twice",
                describe(unknown)
            ));
        }
        let refusals: Vec<_> =
            refusals.iter().map(|(cause, rows)| json!({ "cause": cause, "rows": rows })).collect();
        let document = json!({
            "imported": imported, "imported_before": imported_before, "refused": refused, "unknown": unknown.len(),
            "refusals": refusals, "unknown_rows": unknown,
        });
        let row =
            [*imported, *imported_before, *refused, unknown.len() as u64].map(|count| count.to_string());
        printer.rows(&["IMPORTED", "IMPORTED BEFORE", "REFUSED", "UNKNOWN"], &[row.to_vec()], &document)
    }

    pub(super) fn into_result(self) -> Result<(), Failure> {
        match self.refused {
            _ if !self.unknown.is_empty() => Err(Failure::Reported(Exit::Unknown)),
            0 => Ok(()),
            refused if refused == self.selected => Err(Failure::Reported(Exit::Refused)),
            _ => Err(Failure::Reported(Exit::Partial)),
        }
    }
}

fn describe(rows: &[Uuid]) -> String {
    match rows {
        [] => "no row".to_owned(),
        [only] => format!("row {only}"),
        [first, others @ ..] => format!("row {first} and {} more", others.len()),
    }
}
