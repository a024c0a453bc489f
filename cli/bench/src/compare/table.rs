//! The result of a comparison: the median of each figure, and how far its rounds lie apart.

use hub_devtools::bench::median;
use serde::Serialize;

/// One figure of all programs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// What was measured.
    pub(crate) figure: String,
    pub(crate) unit: &'static str,
    /// The median of each program, in their order.
    pub(crate) values: Vec<Option<f64>>,
    /// The values of all rounds of each program, in ascending order.
    pub(crate) rounds: Vec<Vec<f64>>,
}

impl Row {
    pub(super) fn new(figure: String, unit: &'static str, mut rounds: Vec<Vec<f64>>) -> Self {
        for values in &mut rounds {
            values.sort_by(f64::total_cmp);
        }
        let values = rounds.iter().map(|values| median(values)).collect();
        Self { figure, unit, values, rounds }
    }

    fn cell(&self, median: Option<f64>, rounds: &[f64]) -> String {
        let Some(median) = median else { return String::new() };
        let digits = usize::from(median.abs() < 100.0);
        let unit = self.unit;
        match rounds {
            [min, .., max] => format!("{median:.digits$} {unit} ({min:.digits$} to {max:.digits$})"),
            _ => format!("{median:.digits$} {unit}"),
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct CompareReport {
    pub(crate) subject: &'static str,
    /// The programs; the last is etcd, if it was measured.
    pub(crate) programs: Vec<String>,
    /// How often each was measured.
    pub(crate) rounds: usize,
    pub(crate) lines: Vec<Row>,
    /// Accepted messages that never arrived, and transactions that were lost or half done.
    pub(crate) lost: u64,
    /// Processors of this machine.
    pub(crate) processors: usize,
}

impl CompareReport {
    pub(crate) fn headers(&self) -> Vec<String> {
        std::iter::once("figure".to_owned()).chain(self.programs.iter().cloned()).collect()
    }

    pub(crate) fn rows(&self) -> Vec<Vec<String>> {
        let row = |line: &Row| {
            let cells = line.values.iter().zip(&line.rounds).map(|(median, all)| line.cell(*median, all));
            std::iter::once(line.figure.clone()).chain(cells).collect()
        };
        self.lines.iter().map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_the_median_of_its_rounds() {
        let line = Row::new(String::new(), "/s", vec![vec![3.0, 1.0, 200.0], vec![4.0, 1.0], Vec::new()]);
        assert_eq!(line.values, [Some(3.0), Some(2.5), None]);
    }

    #[test]
    fn a_figure_that_a_program_does_not_have_stays_empty() {
        let line = |figure: &str, rounds| Row::new(figure.to_owned(), "/s", rounds);
        let report = CompareReport {
            subject: "compare",
            programs: vec!["new".to_owned(), "old".to_owned()],
            rounds: 1,
            lines: vec![
                line("messages", vec![vec![5_123.4], Vec::new()]),
                line("slow", vec![vec![1.25], vec![2.0]]),
            ],
            lost: 0,
            processors: 2,
        };
        assert_eq!(report.headers(), ["figure", "new", "old"]);
        assert_eq!(report.rows(), [["messages", "5123 /s", ""], ["slow", "1.2 /s", "2.0 /s"]]);
    }

    #[test]
    fn several_rounds_show_their_spread() {
        let line = Row::new(String::new(), "ms", vec![vec![120.0, 98.6, 300.0]]);
        assert_eq!(line.cell(line.values[0], &line.rounds[0]), "120 ms (99 to 300)");
    }
}
