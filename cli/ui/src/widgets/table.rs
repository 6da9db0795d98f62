//! Tables, and lists of objects with the columns of `kubectl get`, filtered and paged here.

use std::fmt::Display;

use maud::{Markup, html};
use serde_json::Value;
use skiff_api::json::{self, at, int, items, text};
use skiff_api::{Key, Kind, Scope, jsonpath::shown};
use skiff_client::Request;
use skiff_diagnosis::status::Status;

use super::findings::{self, Problems};
use crate::api::{Api, Fetched, TABLE, status_of};
use crate::link::Link;
use crate::view::View;

pub(crate) const PAGE_ROWS: usize = 50;
/// How many rows one request fetches while searching.
const BATCH_ROWS: usize = 2000;
/// The most rows that are read for one page.
pub(crate) const SCANNED_MAX: usize = 20_000;
/// Wide columns that are worth their space.
const EXTRA_COLUMNS: [&str; 4] = ["node", "images", "internal-ip", "ip"];

/// A table. On a narrow screen each row is a block, whose cells have their headings as labels.
pub(crate) struct Table<'a> {
    headings: Vec<&'a str>,
    rows: Vec<Markup>,
}

impl<'a> Table<'a> {
    pub(crate) fn new(headings: &[&'a str]) -> Self {
        Self { headings: headings.to_vec(), rows: Vec::new() }
    }

    /// `identity` keeps a row's focus and selection when others come and go.
    pub(crate) fn row(&mut self, identity: impl Display, cells: impl IntoIterator<Item = Markup>) {
        let row = html! { tr data-key=(identity.to_string()) { @for (heading, cell) in self.headings.iter().zip(cells) { td data-label=(heading) { (cell) } } } };
        self.rows.push(row);
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The table, or a sentence if it has no rows. Backticks in that mark a command.
    pub(crate) fn or(&self, if_empty: &str) -> Markup {
        html! { @if self.is_empty() { p.empty { @for (index, part) in if_empty.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } } } } @else {
            div.scroll { table { thead { tr { @for heading in &self.headings { th scope="col" { (heading) } } } } tbody { @for row in &self.rows { (row) } } } }
        } }
    }

    /// The table in a card; nothing if it has no rows.
    pub(crate) fn card(&self, title: &str) -> Markup {
        html! { @if !self.is_empty() { (super::card(title, &self.or(""))) } }
    }
}

/// A cell whose text may take several lines.
pub(crate) fn wrap(content: &Markup) -> Markup {
    html! { div.wrap { (content) } }
}

pub(crate) fn cell(column: &str, value: &Value) -> Markup {
    let text = shown(value);
    html! { @if text.starts_with('<') && text.ends_with('>') { span.muted { (text) } }
    @else if column.eq_ignore_ascii_case("status") || (column.eq_ignore_ascii_case("ready") && text.contains('/')) { (super::badge(&text)) }
    @else if text.len() > 40 { (wrap(&html! { (text) })) }
    @else { (text) } }
}

/// The number of the link's page, from 1.
pub(crate) fn page_of(link: &Link) -> usize {
    link.get("page").parse().unwrap_or(1).clamp(1, SCANNED_MAX / PAGE_ROWS)
}

/// The items on the link's page, and the links to the neighbouring pages.
pub(crate) fn paged<'a, T>(link: &Link, all: &'a [T]) -> (&'a [T], Markup) {
    let page = page_of(link);
    let has_more = all.len() > page * PAGE_ROWS;
    let pager = html! { @if page > 1 || has_more { nav.pager aria-label="Pages" {
        @if page > 1 { a rel="prev" href=(link.with("page", &(page - 1).to_string())) { "Previous" } }
        span.muted { "Page " (page) }
        @if has_more { a rel="next" href=(link.with("page", &(page + 1).to_string())) { "Next" } }
    } } };
    (all.chunks(PAGE_ROWS).nth(page - 1).unwrap_or_default(), pager)
}

/// Which rows of a list are wanted.
pub(crate) struct Search<'a> {
    pub(crate) kind: Kind,
    pub(crate) request: Request,
    /// A part of the namespace or of any cell, in lower case.
    pub(crate) filter: &'a str,
    pub(crate) is_shown: fn(&Key) -> bool,
}

/// The first rows that match.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) columns: Vec<Value>,
    pub(crate) rows: Vec<(Key, Vec<Value>)>,
    pub(crate) has_unread: bool,
}

impl Search<'_> {
    /// Reads until more than `count` rows match.
    pub(crate) async fn run(&self, api: &Api, count: usize) -> Fetched<Found> {
        let mut batch = if self.filter.is_empty() { BATCH_ROWS.min(count + 1) } else { BATCH_ROWS };
        let mut found = Found::default();
        let mut next = None::<String>;
        for _ in 0..SCANNED_MAX / BATCH_ROWS {
            let request = self.request.clone().accept(TABLE).query("limit", batch.to_string());
            let table: Value = api.get(request.query_opt("continue", next)).await?;
            for row in items(&table, "/rows") {
                let key = json::key(self.kind, at(row, "/object"));
                let cells = items(row, "/cells");
                let has = |text: &str| text.to_lowercase().contains(self.filter);
                if (self.is_shown)(&key)
                    && (has(&key.namespace) || cells.iter().any(|cell| has(&shown(cell))))
                {
                    found.rows.push((key, cells.to_vec()));
                }
            }
            found.columns = items(&table, "/columnDefinitions").to_vec();
            next = Some(text(&table, "/metadata/continue").to_owned())
                .filter(|token| !token.is_empty());
            batch = BATCH_ROWS;
            if next.is_none() || found.rows.len() > count {
                break;
            }
        }
        found.has_unread = next.is_some();
        Ok(found)
    }
}

/// The link's page of a list, with each object's worst finding.
pub(crate) async fn objects(view: View<'_>, search: &Search<'_>) -> Fetched<Markup> {
    let wanted = page_of(view.link) * PAGE_ROWS;
    let (found, status) = tokio::join!(
        search.run(view.api, wanted),
        view.api.slow::<Status>(status_of(view.link.namespace()))
    );
    let found = found?;
    let findings = findings::Findings::from(status);
    let problems = Problems::of(&findings.status);
    let is_worth_showing = |column: &Value| {
        int(column, "/priority") == 0
            || EXTRA_COLUMNS.contains(&text(column, "/name").to_lowercase().as_str())
    };
    let columns: Vec<_> = found
        .columns
        .iter()
        .enumerate()
        .skip(1)
        .filter(|(_, column)| is_worth_showing(column))
        .map(|(index, column)| (index, text(column, "/name")))
        .collect();
    let has_namespace =
        view.link.namespace().is_none() && search.kind.info().scope == Scope::Namespaced;
    let headings = ["Name"].into_iter().chain(has_namespace.then_some("Namespace"));
    let mut table =
        Table::new(&headings.chain(columns.iter().map(|(_, name)| *name)).collect::<Vec<_>>());
    let (rows, pager) = paged(view.link, &found.rows);
    for (key, cells) in rows {
        let name = html! { span.name { (super::name(view, key)) } @if let Some(found) = problems.about(&key.into()) { " " (findings::badge(found)) } };
        let first = [name].into_iter().chain(has_namespace.then(|| html! { (&*key.namespace) }));
        let rest = columns
            .iter()
            .map(|(index, name)| cell(name, cells.get(*index).unwrap_or(&Value::Null)));
        table.row(key, first.chain(rest));
    }
    Ok(html! {
        (findings.notice)
        (table.or(&format!("No {} found.", search.kind.info().plural)))
        @if found.has_unread && found.rows.len() <= wanted { p.empty { "Only the first " (SCANNED_MAX) " were searched. Choose a namespace." } }
        (pager)
    })
}
