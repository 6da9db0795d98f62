//! Stored settings whose values are invalid.

use skiff_api::finding::{Cause, Finding};
use skiff_api::{Kind, Object};
use skiff_engine::State;
use skiff_engine::kinds::settings::invalid;
use skiff_objects::{may_contain, settings::ALL};

use super::warning;
use crate::text::command;

/// What a controller has made has the settings of its template, which are reported there.
pub(super) fn find(state: &State) -> Vec<Finding> {
    let has_settings = |kind: &Kind| ALL.iter().any(|setting| setting.kinds().contains(kind));
    let objects = Kind::all().filter(has_settings).flat_map(|kind| state.list(kind, None));
    let own = objects
        .filter(|object| object.meta().controller().is_none() && object.meta().deletion.is_none());
    own.filter_map(examine).collect()
}

fn examine(object: &Object) -> Option<Finding> {
    let has_one = may_contain(object, "skiff.io/")
        && ALL.iter().any(|setting| may_contain(object, setting.key()));
    let all = has_one.then(|| invalid(object.kind(), &object.to_value()))?;
    let sentences = all.iter().map(|setting| {
        format!(
            "{} is {:?}, which has no effect: it {}.",
            setting.field, setting.text, setting.invalid
        )
    });
    let evidence = sentences.into_iter().collect::<Vec<_>>().join(" ");
    let remedy = format!("Correct or remove it: {}", command("edit", object.key()));
    (!all.is_empty())
        .then(|| warning(Cause::InvalidSetting, object.key().into(), &evidence, remedy))
}
