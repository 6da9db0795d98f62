//! Parses the canary annotations, `gateway.skiff.io/canary-…`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_api::canary::{Auto, Settings};
use skiff_network::ServiceKey;

use super::{exact_bool, number};
use crate::route::{Backend, Canary, PortRef};

/// The canary annotations parsed so far.
#[derive(Default)]
pub(super) struct Parts {
    service: Option<String>,
    weight_percent: u8,
    header: Option<http::HeaderName>,
    header_value: Option<String>,
    is_auto: bool,
}

impl Parts {
    /// Applies one annotation. `name` is the part after `canary-`.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "service" => self.service = Some(value.to_owned()),
            "weight" => self.weight_percent = number(value, 100)?,
            "header" => {
                let name = value.parse().map_err(|_| "is not a valid header name")?;
                self.header = Some(name);
            }
            "header-value" => self.header_value = Some(value.to_owned()),
            "auto" => self.is_auto = exact_bool(value)?,
            // Written by the servers, for information only.
            "status" => {}
            name => {
                // Only validate the `auto-…` settings here. `Auto::read` parses them all together.
                let setting = name.strip_prefix("auto-").unwrap_or_default();
                Settings::default().set(setting, value)?;
            }
        }
        Ok(())
    }

    /// Returns the canary of each stable backend. `canary-service` is `NAME[:PORT]` if the Ingress has one service,
    /// otherwise `STABLE=NAME[:PORT],…`.
    pub(super) fn finish(
        self,
        namespace: &str,
        stable: &BTreeSet<Backend>,
        auto: Option<Auto>,
    ) -> Result<BTreeMap<Backend, Canary>, String> {
        let Some(text) = &self.service else {
            if self.is_auto {
                return Err("must be set when canary-auto is enabled".to_owned());
            }
            return Ok(BTreeMap::new());
        };
        let auto = auto.map(Arc::new);
        let names: BTreeSet<_> = stable.iter().map(|backend| &*backend.service.name).collect();
        let mut found = BTreeMap::new();
        for part in text.split(',') {
            let (of, canary) = match (part.split_once('='), names.len(), names.first()) {
                (Some((of, canary)), ..) => (of.trim(), canary.trim()),
                (None, 1, Some(only)) => (*only, part.trim()),
                (None, count, _) => {
                    return Err(format!(
                        "the Ingress refers to {count} services; use the form STABLE=CANARY"
                    ));
                }
            };
            if !names.contains(of) {
                return Err(format!("no path of the Ingress refers to service {of:?}"));
            }
            for backend in stable.iter().filter(|backend| &*backend.service.name == of) {
                let canary = self.canary(namespace, canary, &backend.port, auto.as_ref())?;
                found.insert(backend.clone(), canary);
            }
        }
        Ok(found)
    }

    fn canary(
        &self,
        namespace: &str,
        text: &str,
        port: &PortRef,
        auto: Option<&Arc<Auto>>,
    ) -> Result<Canary, String> {
        let (name, port) = match text.split_once(':') {
            None => (text, port.clone()),
            Some((name, port)) => match port.parse::<u16>() {
                Ok(number) => (name, PortRef::Number(number)),
                Err(_) => (name, PortRef::Name(port.into())),
            },
        };
        if name.is_empty() {
            return Err(format!("{text:?} has no service name"));
        }
        let value = || Arc::from(self.header_value.as_deref().unwrap_or("always"));
        Ok(Canary {
            backend: Backend {
                service: ServiceKey::new(namespace, name),
                port,
                speaks_http2: false,
            },
            weight_percent: auto.map_or(self.weight_percent, |auto| auto.step.weight_percent),
            header: self.header.clone().map(|name| (name, value())),
            auto: auto.cloned(),
            rules: None,
        })
    }
}
