//! Batches whose messages have nothing in common but the request: the sends that an SDK has merged.

use axum::response::Response;
use futures::future::join_all;
use hub_types::message::BatchItem;

use super::body::Contexts;
use super::response::{attribute_all, batch_item, batch_response, count_outcomes};
use super::store::accept_each;
use crate::load::ShedClass;
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::admission::{Admission, check_rate_limits};

const PATH: &str = "/api/v1/messages/batch";

/// Applies to each message what a single send does to its one, and stores them in one write.
pub(super) async fn send_independent(
    admission: Admission<'_>,
    items: &[&str],
    contexts: Contexts,
) -> Result<Response, Problem> {
    let Admission { hub, caller, deadline, .. } = admission;
    let trace = Trace { parent: None, correlation_id: None, ..admission.trace.clone() };
    let admission = Admission { trace: &trace, ..admission };

    let valid: Vec<_> = contexts.iter().map(|context| context.clone().unwrap_or_default()).collect();
    let mut admitted = admission.admit_all(items, &valid, None).await;
    for (item, context) in admitted.iter_mut().zip(contexts) {
        if let Err(error) = context {
            *item = Err(Problem::fields(vec![error]));
        }
    }

    let limited = admitted.into_iter().map(|item| async move {
        let message = item?;
        hub.shed(ShedClass::of(message.priority))?;
        check_rate_limits(hub, caller, std::iter::once(&message.target), true).await?;
        Ok(message)
    });
    let mut outcomes = accept_each(hub, join_all(limited).await, deadline).await?;

    attribute_all(&admission, items, &mut outcomes);
    count_outcomes(hub, &outcomes);
    Ok(batch_response(outcomes, |outcome| match outcome {
        // Each problem goes to another caller, who needs its cure.
        Err(problem) => BatchItem::Refused(Box::new(problem.body(Some(&trace.id), Some(PATH)))),
        accepted => batch_item(accepted),
    }))
}
