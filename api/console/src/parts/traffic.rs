//! The traffic statistics of one service or of all, and what their figures cover.

use std::time::Duration;

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::stats::{NodeCoverage, StatsCoverage, StatsView, TrafficStats};

use crate::api::Problem;
use crate::rate::{self, RateUnit};
use crate::request::PageRequest;
use crate::{text, time};

/// The nodes of a new cluster start within this time.
const START_TOLERANCE: Duration = Duration::from_secs(60);

const RANGES: [(&str, &str); 3] = [("15m", "15 minutes"), ("1h", "1 hour"), ("24h", "24 hours")];

pub(crate) struct Traffic {
    pub(crate) stats: StatsView,
    pub(crate) range: String,
    pub(crate) unit: RateUnit,
}

impl Traffic {
    /// In the range of the page's query; `None` if the person may not see the statistics.
    pub(crate) async fn read(request: &PageRequest, service: Option<&str>) -> Result<Option<Self>, Problem> {
        let query = request.query().select(&["range"], service.map(|name| ("service", name)).as_slice());
        let stats: Option<StatsView> = request.get_optional(&format!("/api/v1/stats?{query}")).await?;

        Ok(stats.map(|stats| {
            let rates = stats.services.iter().map(|service| service.traffic.rate).chain([stats.traffic.rate]);
            let unit = RateUnit::fitting(rates);
            Self { stats, range: request.query().get("range").unwrap_or("15m").to_owned(), unit }
        }))
    }

    pub(crate) fn ranges(&self) -> Ranges<'_> {
        Ranges { current: &self.range }
    }

    pub(crate) const fn tile(&self) -> RateTile<'_> {
        RateTile { stats: &self.stats, unit: self.unit }
    }
}

#[derive(Template)]
#[template(path = "parts/ranges.html")]
pub(crate) struct Ranges<'a> {
    current: &'a str,
}

impl HtmlSafe for Ranges<'_> {}

#[derive(Template)]
#[template(path = "parts/rate_tile.html")]
pub(crate) struct RateTile<'a> {
    stats: &'a StatsView,
    unit: RateUnit,
}

impl HtmlSafe for RateTile<'_> {}

/// The figures that are missing.
#[derive(Template)]
#[template(path = "parts/gaps.html")]
pub(crate) struct Gaps<'a> {
    coverage: &'a StatsCoverage,
}

impl HtmlSafe for Gaps<'_> {}

impl Gaps<'_> {
    fn started_late(&self, node: &NodeCoverage) -> bool {
        node.started_at.is_some_and(|at| at.since(self.coverage.start) > START_TOLERANCE)
    }
}

pub(crate) const fn gaps(coverage: &StatsCoverage) -> Gaps<'_> {
    Gaps { coverage }
}

#[derive(Template)]
#[template(path = "parts/covered.html")]
pub(crate) struct Covered<'a> {
    coverage: &'a StatsCoverage,
}

impl HtmlSafe for Covered<'_> {}

pub(crate) const fn covered(coverage: &StatsCoverage) -> Covered<'_> {
    Covered { coverage }
}

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<td class="{{ class }}" data-label="Errors">{{ text::percent(ratio) }}</td>"#
)]
pub(crate) struct ErrorsCell {
    class: &'static str,
    ratio: Option<f64>,
}

impl HtmlSafe for ErrorsCell {}

/// The colour follows the figure that it stands on.
pub(crate) fn errors_cell(traffic: &TrafficStats) -> ErrorsCell {
    let class = match traffic.error_ratio {
        Some(0.5..) => "figure bad",
        Some(0.05..) => "figure warn",
        _ => "figure",
    };
    ErrorsCell { class, ratio: traffic.error_ratio }
}
