//! `skiff get -w`: prints the current objects, then each change.

use serde_json::Value;
use skiff_api::Kind;
use skiff_client::{Event, ListOptions, Watcher};
use skiff_objects::AnyObject as _;

use super::{TABLE, View, formatted};
use crate::args::OutputFormat;
use crate::client::resource::{self, Selection};
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::events::next_event;

pub(super) async fn run(view: &View<'_>, targets: &[Selection]) -> Result<(), CliError> {
    let [target] = targets else {
        return Err(CliError::usage("only one resource type can be watched at a time"));
    };
    let mut options = view.filter.options();
    match target.names.as_slice() {
        [] => {}
        [name] => options.field_selector = Some(format!("metadata.name={name}")),
        _ => {
            return Err(CliError::usage("--watch accepts at most one object name"));
        }
    }
    match &view.args.output {
        None | Some(OutputFormat::Wide) => rows(view, target, options).await,
        Some(OutputFormat::Columns(_)) => {
            let why = "custom-columns cannot be watched; use -o jsonpath=TEMPLATE";
            Err(CliError::usage(why))
        }
        Some(format) => objects(view, target.kind, options, format).await,
    }
}

fn watcher(view: &View<'_>, kind: Kind, options: ListOptions) -> Watcher {
    let scope = view.cluster.scope(view.args.all_namespaces);
    view.cluster.watch(kind, scope, options)
}

/// Prints changes as table rows, with the headings only once.
async fn rows(view: &View<'_>, target: &Selection, options: ListOptions) -> Result<(), CliError> {
    let mut widths = Vec::new();
    let mut headings = !view.args.no_headers;
    let mut show = |table: &Value| {
        let table = view.read(target.kind, table, false);
        if table.is_empty() {
            return Ok(());
        }
        let text = table.text_at_least(headings, &mut widths);
        headings = false;
        print::text(&text)
    };
    let mut outcome = Ok(());
    let Some(table) = view.table(target, &mut outcome).await? else {
        return outcome;
    };
    show(&table)?;
    let revision = table.metadata().resource_version().to_owned();
    let mut watcher = watcher(view, target.kind, options).accept(TABLE).from_revision(revision);
    loop {
        match next_event(&mut watcher).await {
            Event::Applied(table) | Event::Deleted(table) => show(&super::as_table(table))?,
            // The watch restarted and may have missed events, so print the current state.
            Event::Restarted(_) => {
                if let Some(table) = view.table(target, &mut outcome).await? {
                    show(&table)?;
                }
            }
        }
    }
}

/// Prints changes as whole objects.
async fn objects(
    view: &View<'_>,
    kind: Kind,
    options: ListOptions,
    format: &OutputFormat,
) -> Result<(), CliError> {
    let mut watcher = watcher(view, kind, options);
    loop {
        let found = match next_event(&mut watcher).await {
            Event::Restarted(objects) => objects,
            Event::Applied(object) | Event::Deleted(object) => vec![object],
        };
        for mut object in found {
            resource::stamp(kind, &mut object);
            if *format == OutputFormat::Name {
                print::line(&resource::display_object(kind, &object))?;
                continue;
            }
            let mut text = formatted(&view.plain(object), format)?;
            if *format == OutputFormat::Yaml {
                text.insert_str(0, "---\n");
            }
            print::bytes(text.as_bytes())?;
        }
    }
}
