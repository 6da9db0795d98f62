//! An autoscaler's target workload, accessed through its `scale` subresource.

use serde_json::json;
use skiff_api::json::{namespace, text};
use skiff_api::{Key, Kind, LabelSelector, Object, Resource, Scope, Status, Subresource};
use skiff_objects::{HorizontalPodAutoscaler, Scale};

use super::ReasonMessage;
use crate::admit::ownership::Writer;
use crate::admit::{self, Request};
use crate::state::stamp::Stamp;
use crate::{Stamper, State, Write};

/// An object that can be scaled.
pub(super) struct ScaleTarget<'a> {
    pub(super) object: &'a Object,
    /// The desired replica count.
    pub(super) replicas: i64,
    of: Resource,
    /// The label selector of the target's pods.
    pub(super) selector: String,
}

impl<'a> ScaleTarget<'a> {
    /// Resolves `scaleTargetRef`, only within the autoscaler's namespace.
    pub(super) fn find(
        state: &'a State,
        autoscaler: &HorizontalPodAutoscaler,
    ) -> Result<Self, ReasonMessage> {
        let reference = autoscaler.spec().scale_target_ref();
        let [version, kind, name] =
            ["/apiVersion", "/kind", "/name"].map(|field| text(reference, field));
        let group = version.split_once('/').map_or("", |(group, _)| group);
        let failed = |message| ("FailedGetScale", message);
        let found = state.resources().find(|of| {
            let info = of.kind().info();
            (info.group, info.name, info.scope) == (group, kind, Scope::Namespaced)
                && of.has(Subresource::Scale)
        });
        let of = found.ok_or_else(|| {
            failed(format!(
                "{kind} in {version:?} is not a namespaced kind with a scale subresource"
            ))
        })?;
        let object = state.get(&Key::new(of.kind(), namespace(autoscaler), name));
        let object = object.ok_or_else(|| failed(Status::not_found(of.kind(), name).message))?;
        // A controller cannot call a conversion webhook, so it uses the version in which the object is stored.
        let of = match of.conversion().map(|_| object.api_version()) {
            None => of,
            Some(stored) => {
                of.in_version(&stored).filter(|of| of.has(Subresource::Scale)).ok_or_else(|| {
                    failed(format!(
                        "{kind} {name} is stored as {stored}, which has no scale subresource"
                    ))
                })?
            }
        };
        let scale = admit::read_scale(&of, object);
        let scale = Scale::of(&scale);
        Ok(Self {
            object,
            replicas: scale.spec().replicas().clamp(0, i32::MAX.into()),
            of,
            selector: scale.status().selector().to_owned(),
        })
    }

    /// The target's pods, excluding those that have terminated, are being deleted, or were replaced because their node
    /// is unreachable.
    pub(super) fn pods(&self, state: &'a State) -> Result<Vec<&'a Object>, ReasonMessage> {
        let key = self.object.key();
        let selector = LabelSelector::parse(&self.selector)
            .ok()
            .filter(|selector| !selector.is_empty())
            .ok_or_else(|| {
                let message = format!("the scale subresource of {key} has no valid selector");
                ("InvalidSelector", message)
            })?;
        let pods = state.list(Kind::Pod, Some(&key.namespace)).filter(|pod| {
            selector.matches(&pod.meta().labels)
                && pod.meta().deletion.is_none()
                && pod.pod().is_some_and(|view| !view.phase.is_terminal() && !view.lost)
        });
        Ok(pods.collect())
    }

    /// Builds the write that sets the target's replica count. Fails if the target is a custom resource whose schema
    /// rejects that count.
    pub(super) fn scale(
        &self,
        state: &State,
        replicas: i64,
        stamper: &mut Stamper,
    ) -> Result<Write, ReasonMessage> {
        let request = Request {
            state,
            stamp: Stamp::draw(stamper),
            user: "",
            writer: Writer::Skiff,
            custom: self.of.kind().is_custom().then_some(&self.of),
        };
        let key = self.object.key();
        let scale = json!({"metadata": {"name": key.name, "namespace": key.namespace}, "spec": {"replicas": replicas}});
        match admit::scale(self.object, scale, &request) {
            Ok(scaled) => Ok(Write::replace(self.object, scaled)),
            Err(refusal) => Err(("FailedUpdateScale", refusal.message)),
        }
    }
}
