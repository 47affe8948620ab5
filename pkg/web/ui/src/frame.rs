//! The layout that all pages share: HTML head, navigation and tenant selector.

use api::attention::{AttentionItem, AttentionKind};
use api::condition::{DeliveryState, HarmfulRules};
use maud::{DOCTYPE, Markup, html};

use crate::links::Link;
use crate::{assets, attention, environments};

/// Takes the place of advice to switch on a processor that the tenant cannot get.
pub const NOT_IN_PLAN: &str = "The plan does not include this.";

/// Takes the place of advice about the configuration, which customers cannot change.
pub(crate) const ASK_OPERATOR: &str = "Ask your operator to switch this on.";

/// A page of the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// The service map.
    Map,
    /// The table of services, and the page of one service.
    Services,
    /// What happened to the spans of a missing service.
    Missing,
    /// Queries over recent spans, and the page of one trace.
    Query,
    /// A tenant's own series, limits and settings.
    Usage,
    /// The conditions that an operator should act on.
    Attention,
    /// Series, limits and settings of tenants.
    Tenants,
    /// The nodes of the cluster.
    Cluster,
    /// How to send traces.
    Send,
}

/// Whether the viewer can query the tenant's recent spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpanAccess {
    /// The viewer may not read spans.
    #[default]
    Denied,
    /// The tenant's spans are not stored, or the page is about all tenants.
    NotStored,
    /// Pages link to prepared queries.
    Stored,
}

/// The viewer of a page, with their tenant and permissions.
#[derive(Clone, Debug, Default)]
pub struct Frame {
    /// The tenant whose data the page shows. Links to other pages keep it.
    pub tenant: Option<String>,
    /// The only environment whose services are shown. Links keep it, too.
    pub environment: Option<String>,
    /// Whether there can be several tenants, so that pages name theirs.
    pub has_tenants: bool,
    /// Whether the viewer may open the pages about all tenants.
    pub sees_all_tenants: bool,
    /// Whether the viewer lacks the role to change anything, so that pages have no such forms.
    pub is_read_only: bool,
    /// Whether the viewer is a person after single sign-on, whose tokens expire by default.
    pub is_person: bool,
    /// Whether the process is part of a cluster.
    pub has_cluster: bool,
    /// Whether the viewer can query spans.
    pub spans: SpanAccess,
    /// The name of the credential with which the viewer signed in.
    pub signed_in_as: Option<String>,
    /// The limits that cost the tenant spans or detail now. Each gets a notice.
    pub reached_limits: Vec<AttentionItem>,
    /// The tenant's tokens that expire soon or are rejected, the most urgent first.
    pub token_problems: Vec<AttentionItem>,
    /// The rules that cost the tenant metrics now. Each entry gets a notice.
    pub harmful_rules: Vec<HarmfulRules>,
    /// The delivery of the tenant's metrics. Viewers without the attention list get a notice of a problem.
    pub delivery: DeliveryState,
    /// The kinds of items on the attention list, if the page points to it.
    pub attention: Vec<AttentionKind>,
    /// The processors that the tenant cannot get. Pages do not advise them.
    pub forbidden_processors: Vec<&'static str>,
}

/// The pages in the order of the navigation, with their titles.
const NAVIGATION: [(Page, &str); 9] = [
    (Page::Map, "Map"),
    (Page::Services, "Services"),
    (Page::Missing, "Missing service"),
    (Page::Query, "Query"),
    (Page::Usage, "Usage"),
    (Page::Attention, "Attention"),
    (Page::Tenants, "Tenants"),
    (Page::Cluster, "Cluster"),
    (Page::Send, "Send traces"),
];

impl Page {
    /// Its path.
    pub fn path(self) -> &'static str {
        match self {
            Self::Map => "/",
            Self::Services => "/services",
            Self::Missing => "/missing",
            Self::Query => "/query",
            Self::Usage => "/tenant",
            Self::Attention => "/attention",
            Self::Tenants => "/tenants",
            Self::Cluster => "/cluster",
            Self::Send => "/send",
        }
    }
}

impl Frame {
    /// Returns whether the viewer is one of several tenants, and so knows neither the components nor their files.
    pub fn is_customer(&self) -> bool {
        self.has_tenants && !self.sees_all_tenants
    }

    /// Returns whether the tenant can get a processor.
    pub(crate) fn allows(&self, processor: &str) -> bool {
        self.forbidden_processors.iter().all(|it| *it != processor)
    }

    /// A link to a page or path that keeps the tenant and the environment.
    pub fn link(&self, path: &str) -> Link {
        self.link_in(self.environment.as_deref(), path)
    }

    /// A link to a page in another environment, or in all.
    pub(crate) fn link_in(&self, environment: Option<&str>, path: &str) -> Link {
        Link::to(path)
            .with_some("tenant", self.named_tenant())
            .with_some("environment", environment)
    }

    /// Returns the tenant, unless there is only one.
    pub(crate) fn named_tenant(&self) -> Option<&str> {
        self.tenant.as_deref().filter(|_| self.has_tenants)
    }

    /// Renders the fields with which a form keeps the tenant and the environment.
    pub(crate) fn tenant_input(&self) -> Markup {
        html! {
            @if let Some(tenant) = self.named_tenant() { input type="hidden" name="tenant" value=(tenant); }
            @if let Some(name) = &self.environment { input type="hidden" name="environment" value=(name); }
        }
    }

    /// Returns a link to a query over recent spans; `None` if the viewer cannot query any.
    pub(crate) fn query_link(&self, query: impl FnOnce() -> String) -> Option<Link> {
        let is_stored = self.spans == SpanAccess::Stored;
        let mut query = is_stored.then(query)?;
        if let Some(name) = &self.environment {
            // Prepared queries start with a conjunction about one service.
            query = query.replacen(
                "{ ",
                &format!("{{ {} && ", environments::condition(name)),
                1,
            );
        }
        Some(self.link(Page::Query.path()).with("q", &query))
    }

    fn link_to(&self, page: Page) -> Link {
        // Without a tenant, the path of the map shows operators the attention list.
        if page == Page::Map && self.has_tenants && self.tenant.is_none() {
            return Link::to("/choose-tenant");
        }
        self.link(page.path())
    }

    fn shows(&self, page: Page) -> bool {
        match page {
            Page::Map | Page::Services | Page::Missing | Page::Send => true,
            Page::Query => self.spans != SpanAccess::Denied,
            Page::Usage => !self.sees_all_tenants,
            Page::Attention | Page::Tenants => self.sees_all_tenants,
            Page::Cluster => self.has_cluster && self.sees_all_tenants,
        }
    }

    /// Renders a whole page. With `refresh_seconds` the script fetches it again at that interval and
    /// replaces each element that has an `id` and the attribute `data-live`.
    pub fn page(
        &self,
        current: impl Into<Option<Page>>,
        title: &str,
        refresh_seconds: Option<u32>,
        content: &Markup,
    ) -> String {
        let current = current.into();
        let content = html! { (attention::notices(self, current)) (content) };
        self.page_without_notices(current, title, refresh_seconds, &content)
    }

    /// Renders a page whose content places the notices itself.
    pub(crate) fn page_without_notices(
        &self,
        current: Option<Page>,
        title: &str,
        refresh_seconds: Option<u32>,
        content: &Markup,
    ) -> String {
        let header = html! {
            a.skip href="#content" { "Skip to content" }
            header.top {
                a.brand href=(self.link("/")) { "spanmill" }
                nav aria-label="Pages" {
                    @for (page, title) in NAVIGATION.into_iter().filter(|(page, _)| self.shows(*page)) {
                        a href=(self.link_to(page))
                            aria-current=[(Some(page) == current).then_some("page")] {
                            (title)
                        }
                    }
                }
                (self.viewer(current))
            }
        };
        document(title, refresh_seconds, &header, content)
    }

    /// Renders the tenant, the environment and the name of the signed-in viewer.
    fn viewer(&self, current: Option<Page>) -> Markup {
        // The other pages are about the whole tenant.
        let is_selective = matches!(current, Some(Page::Map | Page::Services));
        html! {
            div.viewer {
                @if let Some(tenant) = self.named_tenant() {
                    span.tenant { "Tenant " a href=(Link::to("/choose-tenant")) { bdi { (tenant) } } }
                }
                @if let Some(name) = self.environment.as_ref().filter(|_| is_selective) {
                    span.tenant { "Environment " a href=(self.link("/")) { bdi { (api::environments::shortened(name)) } } }
                }
                @if let Some(name) = &self.signed_in_as {
                    form method="post" action="/logout" {
                        button.quiet type="submit" title={ "Signed in as " (name) } { "Sign out" }
                    }
                }
            }
        }
    }
}

/// An HTML document with the style sheet and the script.
pub(crate) fn document(
    title: &str,
    refresh_seconds: Option<u32>,
    header: &Markup,
    content: &Markup,
) -> String {
    let version = format!("{:x}", assets::VERSION);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · spanmill" }
                link rel="icon" href=(assets::ICON);
                link rel="stylesheet" href=(Link::to(assets::STYLE).with("v", &version));
                script src=(Link::to(assets::SCRIPT).with("v", &version)) defer {}
            }
            body {
                (header)
                main #content data-refresh=[refresh_seconds] { (content) }
            }
        }
    };
    page.into_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_users_is_escaped_and_links_keep_the_tenant() {
        let frame = Frame {
            tenant: Some("<script>alert(1)</script>".to_owned()),
            has_tenants: true,
            ..Frame::default()
        };
        let page = frame.page(Page::Map, "<b>", None, &html! {});
        assert!(
            !page.contains("<script>alert") && !page.contains("<b>"),
            "{page}"
        );
        assert!(
            page.contains("href=\"/services?tenant=%3Cscript%3E"),
            "{page}"
        );
        assert!(!page.contains("/cluster"), "{page}");
    }
}
