//! Makes a page of the console count as one request, together with its calls of the API.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use hub_core::error::code;
use parking_lot::Mutex;

use crate::problem::Problem;
use crate::trace::{CallerSlot, Trace};

tokio::task_local! {
    /// The page for people that this task makes.
    pub(super) static PAGE: Arc<PageContext>;
}

/// A page for people while it is made. The console calls the API in this process. These calls belong to the
/// request for the page: they do not count towards the limit on requests in flight, and are neither counted
/// nor logged as further requests.
pub(super) struct PageContext {
    /// The trace id of the request for the page. Problems on the page show it, so that people find the
    /// request in the log.
    pub(super) id: Option<Arc<str>>,
    pub(super) caller: CallerSlot,
    /// The responses to its calls that were problems.
    problems: Mutex<Vec<(StatusCode, Problem)>>,
}

/// Why a page was refused, for the log. The page itself says it to people.
#[derive(Clone)]
pub(super) struct PageRejection(pub(super) Problem);

impl PageContext {
    pub(super) fn record_problem(&self, status: StatusCode, problem: Problem) {
        self.problems.lock().push((status, problem));
    }

    /// Why the page has an error status: because a call had the same one, or because the console itself
    /// refused it.
    fn rejection(&self, status: StatusCode) -> Option<PageRejection> {
        if !(status.is_client_error() || status.is_server_error()) {
            return None;
        }
        let problems = self.problems.lock();
        let same = problems.iter().rev().find(|(found, _)| *found == status);
        Some(PageRejection(same.map_or_else(|| console_problem(status), |(_, problem)| problem.clone())))
    }
}

fn console_problem(status: StatusCode) -> Problem {
    match status {
        StatusCode::NOT_FOUND => Problem::new(code::NO_ROUTE, "the console has no such page"),
        status if status.is_server_error() => {
            Problem::new(code::INTERNAL, "the console could not make the page")
        }
        _ => Problem::new(code::BAD_REQUEST, "the console refused the form, and said why on the page"),
    }
}

/// Makes a page for people.
pub(crate) async fn with_page_context(request: Request, next: Next) -> Response {
    let extensions = request.extensions();
    let page = Arc::new(PageContext {
        id: extensions.get::<Trace>().map(|trace| Arc::clone(&trace.id)),
        caller: extensions.get::<CallerSlot>().cloned().unwrap_or_default(),
        problems: Mutex::default(),
    });
    let mut response = PAGE.scope(Arc::clone(&page), next.run(request)).await;
    if let Some(refused) = page.rejection(response.status()) {
        response.extensions_mut().insert(refused);
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::Body;
    use axum::middleware::from_fn;
    use axum::response::Html;
    use axum::routing::get;
    use tower::ServiceExt;

    use super::*;

    /// The reason for the log if a page answers with `status` after one of its calls got `problem`.
    async fn reason(status: StatusCode, problem: Problem) -> Option<String> {
        let make = move || async move {
            PAGE.with(|page| page.record_problem(problem.status(), problem));
            (status, Html("for people"))
        };
        let pages = Router::new().route("/ui", get(make)).layer(from_fn(with_page_context));
        let mut response = pages.oneshot(Request::get("/ui").body(Body::empty()).unwrap()).await.unwrap();
        let refused = response.extensions_mut().remove::<PageRejection>();
        refused.map(|PageRejection(problem)| problem.reason().to_owned())
    }

    #[tokio::test]
    async fn the_log_says_why_a_page_was_refused() {
        let no_leader = || Problem::new(code::NO_LEADER, "no leader");
        assert_eq!(reason(StatusCode::SERVICE_UNAVAILABLE, no_leader()).await.as_deref(), Some("no leader"));
        assert_eq!(reason(StatusCode::OK, no_leader()).await, None, "the page can do without it");
        let own = reason(StatusCode::FORBIDDEN, no_leader()).await.unwrap();
        assert!(own.contains("the console refused"), "{own}");
    }
}
