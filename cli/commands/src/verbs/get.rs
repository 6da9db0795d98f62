//! `skiff get`: prints server-side tables or the objects themselves.

mod columns;
mod go_template;
mod raw;
mod sort;
mod watch;

use serde_json::{Value, json};
use skiff_api::{Kind, Scope};
use skiff_client::request::{collection_path, object_path};
use skiff_client::{ClientError, Request};
use skiff_objects::AnyObject as _;

use crate::args::{GetArgs, OutputFormat};
use crate::client::connect::Cluster;
use crate::client::resource::{self, Filter, Selection};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::{Columns, Extra, Table};
use columns::CustomColumns;
use skiff_api::jsonpath::Template;

/// `Accept` value that requests a server-side table.
pub(crate) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";

/// Rows per request.
const PAGE: &str = "500";

/// Runs `skiff get`.
pub(crate) async fn run(cluster: &Cluster, args: &GetArgs) -> Result<(), CliError> {
    if let Some(path) = &args.raw {
        return raw::run(cluster, path).await;
    }
    let past = match args.at {
        Some(at) => Some(super::history::as_of(cluster, at).await?),
        None => None,
    };
    let cluster = past.as_ref().unwrap_or(cluster);
    let words = &args.selection.resources;
    if past.is_some() && matches!(resource::parse(words), Err(CliError::UnknownKind(_))) {
        // The kind's definition may have been deleted since.
        crate::client::discover::fetch_kinds(cluster).await?;
    }
    let targets = resource::resolve(cluster, words).await?;
    let filter = Filter {
        labels: args.selection.selector.as_deref(),
        fields: args.field_selector.as_deref(),
        all_namespaces: args.all_namespaces,
    };
    let view = View { cluster, args, filter };
    if args.watch {
        if args.sort_by.is_some() {
            print::warning("--watch requested, --sort-by will be ignored");
        }
        return watch::run(&view, &targets).await;
    }
    match &args.output {
        None | Some(OutputFormat::Wide) => view.tables(&targets).await,
        Some(format) => view.objects(&targets, format).await,
    }
}

/// The state of one `skiff get`: the cluster, the arguments and the filter.
struct View<'a> {
    cluster: &'a Cluster,
    args: &'a GetArgs,
    filter: Filter<'a>,
}

impl View<'_> {
    async fn tables(&self, targets: &[Selection]) -> Result<(), CliError> {
        let several = targets.len() > 1;
        let mut outcome = Ok(());
        let mut printed = false;
        for target in targets {
            let mut table = match self.table(target, &mut outcome).await? {
                Some(table) if !json::items(&table, "/rows").is_empty() => table,
                _ => continue,
            };
            self.sort(&mut table)?;
            if printed {
                print::line("")?;
            }
            let table = self.read(target.kind, &table, several);
            print::text(&table.text(!self.args.no_headers))?;
            printed = true;
        }
        let named = targets.iter().any(|target| !target.names.is_empty());
        if !printed && !named {
            resource::note_empty(self.cluster, targets, self.args.all_namespaces);
        }
        outcome
    }

    /// Sorts a table's rows by the `--sort-by` field of their objects, if one was given.
    fn sort(&self, table: &mut Value) -> Result<(), CliError> {
        let rows = table.get_mut("rows").and_then(Value::as_array_mut);
        match (&self.args.sort_by, rows) {
            (Some(path), Some(rows)) => sort::by(path, rows, |row| row.get("object")),
            (Some(_) | None, _) => Ok(()),
        }
    }

    /// Builds a request for a table. With `--sort-by`, the rows must include the full objects.
    fn table_request(&self, path: String) -> Request {
        let objects = self.args.sort_by.as_ref().map(|_| "Object");
        Request::get(path).accept(TABLE).query_opt("includeObject", objects)
    }

    /// Fetches the server-side table for a target. Prints an error for each name that does not exist.
    async fn table(
        &self,
        target: &Selection,
        outcome: &mut Result<(), CliError>,
    ) -> Result<Option<Value>, CliError> {
        if target.names.is_empty() {
            return self.collection(target.kind).await.map(Some);
        }
        self.filter.require_no_selector()?;
        let mut merged = None;
        for name in &target.names {
            let key = self.cluster.key(target.kind, name);
            let request = self.table_request(object_path(&key, None));
            match self.cluster.client.json::<Value>(request).await {
                Ok(table) => append(&mut merged, table),
                Err(error) => self.report_not_found(error, outcome)?,
            }
        }
        Ok(merged)
    }

    /// Prints a NotFound error and records it in `outcome`, so that the command continues. Returns any other error.
    fn report_not_found(
        &self,
        error: ClientError,
        outcome: &mut Result<(), CliError>,
    ) -> Result<(), CliError> {
        if !error.is_not_found() {
            return Err(error.into());
        }
        if !self.args.ignore_not_found {
            print::error(&error.into());
            *outcome = Err(CliError::Reported);
        }
        Ok(())
    }

    /// Fetches all pages of a collection and merges them into one table.
    async fn collection(&self, kind: Kind) -> Result<Value, CliError> {
        let scope = self.cluster.scope(self.args.all_namespaces);
        let mut merged = None;
        let mut next = String::new();
        loop {
            let request = self.table_request(collection_path(kind, scope));
            let request = self.filter.options().select(request.query("limit", PAGE));
            let more = Some(next).filter(|next| !next.is_empty());
            let request = request.query_opt("continue", more);
            let table: Value = self.cluster.client.json(request).await?;
            next = json::text(&table, "/metadata/continue").to_owned();
            append(&mut merged, table);
            if next.is_empty() {
                return Ok(merged.unwrap_or_default());
            }
        }
    }

    fn read(&self, kind: Kind, table: &Value, several: bool) -> Table {
        let wide = self.args.output == Some(OutputFormat::Wide);
        let prefix =
            if several { format!("{}/", resource::qualified(kind)) } else { String::new() };
        let extra = Extra {
            namespace: self.args.all_namespaces && kind.info().scope == Scope::Namespaced,
            prefix: &prefix,
            labels: self.args.show_labels,
        };
        let columns = if wide { Columns::Wide } else { Columns::Usual };
        Table::from_server(table, columns, &extra)
    }

    async fn objects(&self, targets: &[Selection], format: &OutputFormat) -> Result<(), CliError> {
        let mut outcome = Ok(());
        let mut found = Vec::new();
        for target in targets {
            if target.names.is_empty() {
                let only_target = std::slice::from_ref(target);
                found.extend(resource::fetch(self.cluster, only_target, &self.filter).await?);
            }
            for name in &target.names {
                let selection = Selection { kind: target.kind, names: vec![name.clone()] };
                match resource::fetch(self.cluster, &[selection], &self.filter).await {
                    Ok(objects) => found.extend(objects),
                    Err(CliError::Client(error)) => self.report_not_found(error, &mut outcome)?,
                    Err(error) => return Err(error),
                }
            }
        }
        if let Some(path) = &self.args.sort_by {
            sort::by(path, &mut found, |(_, object)| Some(object))?;
        }
        let single = matches!(targets, [target] if target.names.len() == 1);
        if let OutputFormat::Columns(columns) = format {
            let columns = CustomColumns::parse(columns)?;
            if !found.is_empty() || outcome.is_ok() {
                let objects: Vec<Value> = found.into_iter().map(|(_, o)| self.plain(o)).collect();
                print::text(&columns.table(&objects).text(!self.args.no_headers))?;
            }
            return outcome;
        }
        self.show(found, single, format)?;
        outcome
    }

    /// Prints objects in a format other than a table.
    fn show(
        &self,
        found: Vec<(Kind, Value)>,
        single: bool,
        format: &OutputFormat,
    ) -> Result<(), CliError> {
        if *format == OutputFormat::Name {
            return found.iter().try_for_each(|(kind, object)| {
                print::line(&resource::display_object(*kind, object))
            });
        }
        let mut objects: Vec<_> = found.into_iter().map(|(_, object)| self.plain(object)).collect();
        let value = if single {
            let Some(object) = objects.pop() else {
                return Ok(());
            };
            object
        } else {
            json!({"apiVersion": "v1", "kind": "List", "items": objects,
                "metadata": {"resourceVersion": ""}})
        };
        print::bytes(formatted(&value, format)?.as_bytes())
    }

    /// Removes `managedFields` unless `--show-managed-fields` is set. A past manifest also loses the fields that a
    /// write takes as preconditions, so that it can be applied.
    fn plain(&self, mut object: Value) -> Value {
        let is_manifest = matches!(self.args.output, Some(OutputFormat::Yaml | OutputFormat::Json));
        if let Some(Value::Object(meta)) = object.get_mut("metadata") {
            if !self.args.show_managed_fields {
                meta.remove("managedFields");
            }
            if is_manifest && self.args.at.is_some() {
                meta.remove("resourceVersion");
                meta.remove("uid");
            }
        }
        object
    }
}

/// Turns an object or a list into a table of names. An extension API server may ignore the request for a table.
fn as_table(response: Value) -> Value {
    let objects = match json::text(&response, "/kind") {
        "" | "Table" => return response,
        _ if json::text(&response, "/metadata/name").is_empty() => json::items(&response, "/items"),
        _ => std::slice::from_ref(&response),
    };
    let row = |object: &Value| json!({"cells": [object.metadata().name()], "object": object});
    let rows: Vec<Value> = objects.iter().map(row).collect();
    json!({"metadata": response.get("metadata"), "columnDefinitions": [{"name": "Name"}], "rows": rows})
}

/// Appends the rows of `response` to `merged`.
fn append(merged: &mut Option<Value>, response: Value) {
    let mut table = as_table(response);
    let Some(before) = merged else {
        *merged = Some(table);
        return;
    };
    if let Some(Value::Array(all)) = before.get_mut("rows")
        && let Some(Value::Array(rows)) = table.get_mut("rows")
    {
        all.append(rows);
    }
}

fn formatted(value: &Value, format: &OutputFormat) -> Result<String, CliError> {
    match format {
        OutputFormat::Yaml => Ok(skiff_api::manifest::to_yaml(value)),
        OutputFormat::GoTemplate(template) => go_template::render(template, value),
        OutputFormat::JsonPath(template) => Ok(Template::parse(template)?.render(value)),
        OutputFormat::Json | OutputFormat::Columns(_) | OutputFormat::Wide | OutputFormat::Name => {
            Ok(print::pretty_json(value))
        }
    }
}
