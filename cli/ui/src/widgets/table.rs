//! Lists of objects with the columns of `kubectl get`, filtered and paged here.

use maud::{Markup, html};
use serde_json::Value;
use skiff_api::json::{self, at, int, items, text};
use skiff_api::{Kind, Scope, jsonpath::shown};
use skiff_client::ListOptions;

use crate::api::{Api, Fetched, TABLE, listing};
use crate::link::Link;

const PAGE_ROWS: usize = 50;
/// How many rows one request fetches while searching.
const BATCH_ROWS: usize = 2000;
/// The most rows that are read for one page.
const SCANNED_MAX: usize = 20_000;
/// Wide columns that are worth their space.
const EXTRA_COLUMNS: [&str; 4] = ["node", "images", "internal-ip", "ip"];

/// A table with these headings and rows.
pub(crate) fn plain(headings: &[&str], rows: &Markup, if_empty: &str) -> Markup {
    html! { @if rows.0.is_empty() { p.empty { (if_empty) } } @else {
        div.scroll { table { thead { tr { @for heading in headings { th scope="col" { (heading) } } } } tbody { (rows) } } }
    } }
}

pub(crate) fn cell(column: &str, value: &Value) -> Markup {
    let text = shown(value);
    html! { @if text.starts_with('<') && text.ends_with('>') { span.muted { (text) } }
    @else if column.eq_ignore_ascii_case("status") || (column.eq_ignore_ascii_case("ready") && text.contains('/')) { (super::badge(&text)) }
    @else { (text) } }
}

/// The page of a list that the link's parameters `q` and `page` select.
pub(crate) async fn objects(
    api: &Api,
    link: &Link,
    kind: Kind,
    namespace: &str,
    options: &ListOptions,
) -> Fetched<Markup> {
    let (filter, page) = (
        link.get("q").to_lowercase(),
        link.get("page")
            .parse()
            .unwrap_or(1)
            .clamp(1, SCANNED_MAX / PAGE_ROWS),
    );
    let (table, rows, has_unread) =
        search(api, kind, &listing(kind, namespace, options), &filter, page).await?;
    let columns = items(&table, "/columnDefinitions")
        .iter()
        .enumerate()
        .skip(1);
    let columns = Vec::from_iter(
        columns
            .filter(|(_, one)| {
                int(one, "/priority") == 0
                    || EXTRA_COLUMNS.contains(&text(one, "/name").to_lowercase().as_str())
            })
            .map(|(index, one)| (index, text(one, "/name"))),
    );
    let (has_namespace, has_more) = (
        namespace.is_empty() && kind.info().scope == Scope::Namespaced,
        rows.len() > page * PAGE_ROWS,
    );
    let headings = Vec::from_iter(
        ["Name"]
            .into_iter()
            .chain(has_namespace.then_some("Namespace"))
            .chain(columns.iter().map(|(_, name)| *name)),
    );
    let body = html! { @for (key, cells) in rows.iter().skip((page - 1) * PAGE_ROWS).take(PAGE_ROWS) {
        tr data-key=(key) {
            td { a.name href=(link.to_object(key)) { (&*key.name) } }
            @if has_namespace { td { (&*key.namespace) } }
            @for (index, name) in &columns { td { (cell(name, cells.get(*index).unwrap_or(&Value::Null))) } }
        }
    } };
    Ok(html! {
        (plain(&headings, &body, &format!("No {} found.", kind.info().plural)))
        @if has_unread && !has_more { p.empty { "Only the first " (SCANNED_MAX) " were searched. Choose a namespace." } }
        @if page > 1 || has_more { nav.pager aria-label="Pages" {
            @if page > 1 { a rel="prev" href=(link.with("page", &(page - 1).to_string())) { "Previous" } }
            span.muted { "Page " (page) }
            @if has_more { a rel="next" href=(link.with("page", &(page + 1).to_string())) { "Next" } }
        } }
    })
}

/// Reads until the matching rows exceed the page. Returns the last response, those rows, and whether more are unread.
async fn search(
    api: &Api,
    kind: Kind,
    request: &skiff_client::Request,
    filter: &str,
    page: usize,
) -> Fetched<(Value, Vec<(skiff_api::Key, Vec<Value>)>, bool)> {
    let batch = if filter.is_empty() {
        BATCH_ROWS.min(page * PAGE_ROWS + 1)
    } else {
        BATCH_ROWS
    };
    let (mut rows, mut table, mut next) = (Vec::new(), Value::Null, None::<String>);
    for _ in 0..SCANNED_MAX / BATCH_ROWS {
        table = api
            .get(
                request
                    .clone()
                    .accept(TABLE)
                    .query("limit", batch.to_string())
                    .query_opt("continue", next),
            )
            .await?;
        let matches = |row: &&Value| {
            format!(
                "{} {}",
                text(row, "/object/metadata/namespace"),
                at(row, "/cells")
            )
            .to_lowercase()
            .contains(filter)
        };
        rows.extend(items(&table, "/rows").iter().filter(matches).map(|row| {
            (
                json::key(kind, at(row, "/object")),
                items(row, "/cells").to_vec(),
            )
        }));
        next =
            Some(text(&table, "/metadata/continue").to_owned()).filter(|token| !token.is_empty());
        if next.is_none() || rows.len() > page * PAGE_ROWS {
            break;
        }
    }
    Ok((table, rows, next.is_some()))
}
