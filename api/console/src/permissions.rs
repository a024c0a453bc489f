//! What the person may do, and the pages that they may therefore open. `me` is the API's answer about the
//! session.

use hub_types::pattern::matches_pattern;
use minijinja::Value;

/// Shows only messages of the token's own service.
const READ_OWN: &str = "messages:read";

/// These allow something only for the token's own service.
const OWN_SERVICE_SCOPES: [&str; 4] = [READ_OWN, "messages:send", "messages:receive", "services:register"];

/// With one of these, the page of any service has something to show.
const SERVICE_READERS: &str = "services:read messages:track messages:admin breakers:admin cluster:admin";

/// The pages of the menu: path below the console's own, name, and the scopes that the API accepts for the
/// page's calls. One scope is enough.
const PAGES: [(&str, &str, &str); 12] = [
    ("", "Overview", "services:read messages:admin cluster:admin"),
    ("/messages", "Messages", "messages:read messages:track messages:admin"),
    ("/dead-letters", "Dead letters", "messages:read messages:track messages:admin"),
    ("/services", "Services", "services:read cluster:admin"),
    ("/topics", "Topics", "services:read topics:manage topics:subscribe cluster:admin"),
    ("/schedules", "Schedules", "messages:read messages:send messages:track messages:admin cluster:admin"),
    ("/breakers", "Circuit breakers", "services:read breakers:admin cluster:admin"),
    ("/transactions", "Transactions", "transactions cluster:admin"),
    ("/sagas", "Sagas", "transactions cluster:admin"),
    ("/access", "Access", "services:read cluster:admin"),
    ("/cluster", "Cluster", "services:read cluster:admin"),
    ("/audit", "Audit log", "cluster:admin breakers:admin messages:admin"),
];

/// The pages that show a manager its own services and topics.
const MANAGER_PAGES: [&str; 9] = [
    "",
    "/messages",
    "/dead-letters",
    "/services",
    "/topics",
    "/schedules",
    "/breakers",
    "/sagas",
    "/access",
];

/// Whether the person manages this service or topic.
pub(crate) fn manages(me: &Value, name: &str) -> bool {
    let mut patterns = me.get_attr("manages").and_then(|patterns| patterns.try_iter()).into_iter().flatten();
    patterns.any(|pattern| pattern.as_str().is_some_and(|pattern| matches_pattern(pattern, name)))
}

/// Whether the person has one of these space-separated scopes.
fn has_scope(me: &Value, scopes: &str) -> bool {
    let Ok(own) = me.get_attr("scopes") else { return false };
    let own: Vec<Value> = own.try_iter().map(Iterator::collect).unwrap_or_default();
    scopes.split_whitespace().any(|scope| own.iter().any(|found| found.as_str() == Some(scope)))
}

/// The same for something that belongs to `service`.
pub(crate) fn has_scope_for(me: &Value, scopes: &str, service: Option<&str>) -> bool {
    let is_own = service.is_some_and(|service| speaks_for(me, service));
    let applies = |scope: &&str| is_own || !OWN_SERVICE_SCOPES.contains(scope);
    scopes.split_whitespace().filter(applies).any(|scope| has_scope(me, scope))
}

fn speaks_for(me: &Value, service: &str) -> bool {
    me.get_attr("service").is_ok_and(|own| own.as_str() == Some(service))
}

/// The paths and names of the pages that the person may open.
pub(crate) fn menu(me: &Value) -> Vec<(&'static str, &'static str)> {
    let has_service = me.get_attr("service").is_ok_and(|service| service.is_true());
    let is_manager = me.get_attr("manages").is_ok_and(|patterns| patterns.is_true());
    let opens = |scope: &str| (has_service || scope != READ_OWN) && has_scope(me, scope);
    PAGES
        .into_iter()
        .filter(|(path, _, scopes)| {
            scopes.split_whitespace().any(opens) || (is_manager && MANAGER_PAGES.contains(path))
        })
        .map(|(path, name, _)| (path, name))
        .collect()
}

/// Whether the person may open the page at this path, which may have a query.
pub(crate) fn can_open(me: &Value, path: &str) -> bool {
    let page = path.split('?').next().unwrap_or_default();
    if let Some(name) = page.strip_prefix("/services/") {
        return has_scope(me, SERVICE_READERS) || manages(me, name) || speaks_for(me, name);
    }

    // The page of one item opens for those who may open its list.
    menu(me).iter().any(|(list, _)| {
        page.strip_prefix(list)
            .is_some_and(|rest| rest.is_empty() || (!list.is_empty() && rest.starts_with('/')))
    })
}

/// The path of the page that the person sees first in place of the overview; `None` if they may see the
/// overview, or no page at all.
pub(crate) fn fallback_home(me: &Value) -> Option<&'static str> {
    menu(me).first().map(|(path, _)| *path).filter(|path| !path.is_empty())
}
