//! The overview: whether anything is wrong now.

use futures::future::try_join;
use minijinja::{Value, context};
use serde_json::Value as Json;

use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// How high the chart is.
const CHART_HEIGHT: u64 = 56;

/// Findings, traffic and nodes.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let (overview, cluster) =
        try_join(request.get("/api/v1/overview"), request.get_optional("/api/v1/cluster")).await?;
    let bars = bars(&overview["minutes"]);
    let sum = |what: &str| -> u64 {
        let minutes = overview["minutes"].as_array().into_iter().flatten();
        minutes.filter_map(|minute| minute[what].as_u64()).sum()
    };
    Ok(Page {
        template: "overview.html",
        title: "Overview".to_owned(),
        data: context! {
            bars,
            accepted => sum("accepted"),
            delivered => sum("delivered"),
            overview => Value::from_serialize(&overview),
            cluster => Value::from_serialize(&cluster),
        },
        api_path: "/api/v1/overview".to_owned(),
        command: "message-hub overview".to_owned(),
    })
}

/// The heights of the chart's bars.
fn bars(minutes: &Json) -> Vec<Value> {
    let minutes: Vec<(u64, u64, &Json)> = minutes
        .as_array()
        .into_iter()
        .flatten()
        .map(|minute| {
            (
                minute["accepted"].as_u64().unwrap_or(0),
                minute["delivered"].as_u64().unwrap_or(0),
                &minute["at"],
            )
        })
        .collect();
    let most =
        minutes.iter().map(|(accepted, delivered, _)| *accepted.max(delivered)).max().unwrap_or(0).max(1);
    // Every number above zero has a visible bar.
    let height = |number: u64| if number == 0 { 0 } else { (number * CHART_HEIGHT / most).max(2) };
    let bar = |(accepted, delivered, at): &(u64, u64, &Json)| {
        context! {
            at => at.as_str(), accepted, delivered,
            accepted_height => height(*accepted), delivered_height => height(*delivered),
        }
    };
    minutes.iter().map(bar).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_highest_bar_fills_the_chart() {
        let bars = bars(
            &json!([{"at": "a", "accepted": 1_000, "delivered": 1}, {"at": "b", "accepted": 0, "delivered": 500}]),
        );
        let heights: Vec<(u64, u64)> = bars
            .iter()
            .map(|bar| {
                let height = |name: &str| bar.get_attr(name).unwrap().as_i64().unwrap().try_into().unwrap();
                (height("accepted_height"), height("delivered_height"))
            })
            .collect();
        assert_eq!(heights, [(56, 2), (0, 28)]);
    }
}
