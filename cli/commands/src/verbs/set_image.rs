//! `skiff set image`: updates the container images of workloads.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_client::{Patch, WriteOptions};
use skiff_objects::Container;

use crate::args::SetCommand;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Runs `skiff set image`.
pub(crate) async fn run(cluster: &Cluster, args: &SetCommand) -> Result<(), CliError> {
    let SetCommand::Image { items } = args;
    let (images, resources): (Vec<&String>, Vec<&String>) =
        items.iter().partition(|item| item.contains('='));
    let images = images
        .iter()
        .filter_map(|item| item.split_once('='))
        .map(|(container, image)| Image { container, image })
        .collect::<Vec<_>>();
    let is_incomplete = |image: &Image<'_>| image.container.is_empty() || image.image.is_empty();
    if images.is_empty() || images.iter().any(is_incomplete) {
        return Err(CliError::usage("specify the images as CONTAINER=IMAGE"));
    }
    let resources: Vec<String> = resources.into_iter().cloned().collect();
    for key in resource::named_keys(cluster, &resources)? {
        let pod_spec = &pod_spec(key.kind)?;
        let object: Value = cluster.client.get(&key).await?;
        let Some(patch) = patch(&object, pod_spec, &images)? else {
            continue;
        };
        let (patch, options) = (Patch::Strategic(patch), WriteOptions::by("kubectl-set"));
        let _: Value = cluster.client.patch(&key, None, &patch, &options).await?;
        let name = resource::display(key.kind, &key.name);
        print::line(&format!("{name} image updated"))?;
    }
    Ok(())
}

struct Image<'a> {
    container: &'a str,
    image: &'a str,
}

fn pod_spec(kind: Kind) -> Result<String, CliError> {
    let pod = skiff_objects::pod_pointer(kind).ok_or_else(|| {
        let plural = kind.info().plural;
        CliError::Usage(format!(
            "`set image` does not support {plural}; specify a pod or a workload"
        ))
    })?;
    Ok(format!("{pod}/spec"))
}

/// The strategic merge patch that sets the images; `None` if they are already set.
fn patch(object: &Value, pod_spec: &str, images: &[Image]) -> Result<Option<Value>, CliError> {
    let mut spec = serde_json::Map::new();
    let mut known = BTreeSet::new();
    for field in ["initContainers", "containers"] {
        let containers = json::items(object, &format!("{pod_spec}/{field}"));
        let mut updates = Vec::new();
        for container in containers {
            let container = Container::of(container);
            let name = container.name();
            known.insert(name);
            let wanted = images.iter().rev().find(|i| i.container == name || i.container == "*");
            if let Some(image) = wanted.filter(|i| i.image != container.image()) {
                updates.push(json!({"name": name, "image": image.image}));
            }
        }
        if !updates.is_empty() {
            spec.insert(field.to_owned(), updates.into());
        }
    }
    if let Some(image) = images.iter().find(|i| i.container != "*" && !known.contains(i.container))
    {
        let names: Vec<&str> = known.into_iter().collect();
        return Err(CliError::Usage(format!(
            "unable to find container named {:?}; available containers: {}",
            image.container,
            names.join(", ")
        )));
    }
    let parents = pod_spec.rsplit('/').filter(|part| !part.is_empty());
    let wrap = |inner: Value, parent: &str| json!({parent: inner});
    Ok((!spec.is_empty()).then(|| parents.fold(spec.into(), wrap)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_set_by_container() {
        let object = json!({"spec": {"template": {"spec": {
            "initContainers": [{"name": "i", "image": "x:1"}],
            "containers": [{"name": "a", "image": "a:1"}, {"name": "b", "image": "b:1"}]}}}});
        let wrap = |spec: Value| Some(json!({"spec": {"template": {"spec": spec}}}));
        let cases = [
            (
                "one",
                vec![("a", "a:2")],
                wrap(json!({"containers": [{"name": "a", "image": "a:2"}]})),
            ),
            ("no change", vec![("a", "a:1")], None),
            (
                "all",
                vec![("*", "x:1")],
                wrap(json!({"containers": [
                {"name": "a", "image": "x:1"}, {"name": "b", "image": "x:1"}]})),
            ),
        ];
        for (name, images, expected) in cases {
            let images: Vec<Image> =
                images.iter().map(|(container, image)| Image { container, image }).collect();
            assert_eq!(patch(&object, "/spec/template/spec", &images).unwrap(), expected, "{name}");
        }
        let unknown = [Image { container: "c", image: "x" }];
        let error = patch(&object, "/spec/template/spec", &unknown).unwrap_err();
        assert_eq!(
            error.to_string(),
            "unable to find container named \"c\"; available containers: a, b, i"
        );
    }
}
