//! The person who looks at a page: what they may do, and the pages that they may therefore open.

use hub_types::access::MANAGER_PREFIX;
use hub_types::pattern::matches_pattern;
use hub_types::session::SessionView;

use crate::api::Problem;
use crate::commands;
use crate::request::PageRequest;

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

/// Its methods take scopes with spaces between them, of which one is enough.
#[derive(Clone)]
pub(crate) struct Viewer {
    pub(crate) session: SessionView,
    /// The key that the forms repeat.
    pub(crate) form_key: String,
    /// The address that the browser asked.
    origin: String,
}

impl Viewer {
    pub(crate) async fn of(request: &PageRequest) -> Result<Self, Problem> {
        Ok(Self {
            session: request.get("/api/v1/session").await?,
            form_key: request.form_key().text.clone(),
            origin: request.origin(),
        })
    }

    /// Whether the person manages this service or topic.
    pub(crate) fn manages(&self, name: &str) -> bool {
        self.session.manages.iter().any(|pattern| matches_pattern(pattern, name))
    }

    pub(crate) fn is_manager(&self) -> bool {
        !self.session.manages.is_empty()
    }

    pub(crate) fn speaks_for(&self, service: &str) -> bool {
        self.session.service.as_ref().is_some_and(|own| own.as_str() == service)
    }

    fn has_scope(&self, scope: &str) -> bool {
        self.session.scopes.iter().any(|own| own == scope)
    }

    /// Whether the person has one of these scopes for all services.
    pub(crate) fn has(&self, scopes: &str) -> bool {
        scopes.split_whitespace().any(|scope| !OWN_SERVICE_SCOPES.contains(&scope) && self.has_scope(scope))
    }

    /// Whether the person has one of these scopes for this service.
    pub(crate) fn has_for(&self, scopes: &str, service: &str) -> bool {
        self.has(scopes)
            || (self.speaks_for(service) && scopes.split_whitespace().any(|scope| self.has_scope(scope)))
    }

    /// Whether the person has one of these scopes for this service, or manages it.
    pub(crate) fn may(&self, scopes: &str, service: &str) -> bool {
        self.has_for(scopes, service) || self.manages(service)
    }

    /// Whether the person may open a message between these services.
    pub(crate) fn sees_message(&self, sender: &str, target: &str) -> bool {
        [sender, target].into_iter().any(|name| self.may("messages:read messages:track messages:admin", name))
    }

    /// The paths and names of the pages that the person may open.
    pub(crate) fn menu(&self) -> Vec<(&'static str, &'static str)> {
        let has_service = self.session.service.is_some();
        let opens = |scope: &str| (has_service || scope != READ_OWN) && self.has_scope(scope);
        PAGES
            .into_iter()
            .filter(|(path, _, scopes)| {
                scopes.split_whitespace().any(opens) || (self.is_manager() && MANAGER_PAGES.contains(path))
            })
            .map(|(path, name, _)| (path, name))
            .collect()
    }

    /// Whether the person may open the page at this path below the console's own, which may have a query.
    pub(crate) fn can_open(&self, path: &str) -> bool {
        let page = path.split('?').next().unwrap_or_default();
        if let Some(name) = page.strip_prefix("/services/") {
            return self.may(SERVICE_READERS, name) || self.speaks_for(name);
        }

        // The page of one item opens for those who may open its list.
        self.menu().iter().any(|(list, _)| belongs_to(page, list))
    }

    /// The path of the page that the person sees first in place of the overview; `None` if they may see the
    /// overview, or no page at all.
    pub(crate) fn fallback_home(&self) -> Option<&'static str> {
        self.menu().first().map(|(path, _)| *path).filter(|path| !path.is_empty())
    }

    /// A call as the person would make it with `curl`.
    pub(crate) fn curl(&self, method: &str, path: &str, body: &str) -> String {
        commands::curl(&self.origin, self.session.needs_token, method, path, body)
    }

    /// A command of `message-hub` for this node.
    pub(crate) fn command_line(&self, command: &str) -> String {
        commands::command(&self.origin, command)
    }
}

/// Whether the page is this entry of the menu, or the page of one of its items.
pub(crate) fn belongs_to(page: &str, entry: &str) -> bool {
    page.strip_prefix(entry)
        .is_some_and(|rest| rest.is_empty() || (!entry.is_empty() && rest.starts_with('/')))
}

/// Whether this actor was a manager. Managers may undo only what managers have done.
pub(crate) fn is_by_manager(actor: &str) -> bool {
    actor.starts_with(MANAGER_PREFIX)
}
