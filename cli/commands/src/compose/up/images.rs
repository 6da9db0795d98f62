//! Decides which image each service runs, builds those that need it, and sends them to the cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::image::ImageName;
use skiff_api::image::record::{Catalog, Delivery, Entry, Outcome, Record};
use skiff_api::{Kind, Millis};
use skiff_client::ListOptions;
use skiff_objects::{Container, Pod};
use skiff_operations::release::{Basis, view};
use skiff_records::release;

use super::docker::{self, LocalImage, is_build_of};
use super::platform::{self, Wishes, architecture};
use crate::args::UpArgs;
use crate::client::connect::Cluster;
use crate::client::images::{self, Sender};
use crate::compose::convert::{Build, Conversion, Image, OrderedService};
use crate::compose::marks;
use crate::compose::project::Project;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// The images of one `up`.
pub(super) struct Images<'a, 'b> {
    cluster: &'a Cluster,
    project: &'b Project,
    basis: &'b Basis,
    result: Built<'a>,
}

/// The images that one `up` has built.
pub(super) struct Built<'a> {
    cluster: &'a Cluster,
    catalog: Option<Catalog>,
    /// The images to send, by service.
    images: BTreeMap<String, LocalImage>,
    /// Whether a service keeps the build of an earlier release.
    has_kept: bool,
    /// The services whose pods stop before their successors start.
    stopping_first: BTreeSet<String>,
}

/// The image that a service names in its Compose file.
pub(super) fn named(step: &OrderedService) -> &str {
    step.unit
        .objects
        .first()
        .map_or("", |workload| json::text(marks::container(workload), "/image"))
}

/// The services with `build`, each after those whose images it uses.
pub(super) fn build_order(
    steps: &[OrderedService],
) -> Result<Vec<(&OrderedService, &Build)>, CliError> {
    let mut waiting: Vec<_> =
        steps.iter().filter_map(|step| Some((step, step.unit.build.as_ref()?))).collect();
    let mut order: Vec<(&OrderedService, &Build)> = Vec::new();
    while let Some((first, _)) = waiting.first() {
        let is_built =
            |(_, base): &(String, String)| order.iter().any(|(step, _)| step.unit.name == *base);
        let Some(next) = waiting.iter().position(|(_, build)| build.bases.iter().all(is_built))
        else {
            return Err(CliError::Usage(format!(
                "the additional_contexts of {} form a cycle, or name a service that is not built",
                first.unit.name
            )));
        };
        order.push(waiting.remove(next));
    }
    Ok(order)
}

impl<'a, 'b> Images<'a, 'b> {
    pub(super) fn new(cluster: &'a Cluster, project: &'b Project, basis: &'b Basis) -> Self {
        let result = Built {
            cluster,
            catalog: None,
            images: BTreeMap::new(),
            has_kept: false,
            stopping_first: BTreeSet::new(),
        };
        Self { cluster, project, basis, result }
    }

    pub(super) fn finish(self) -> Built<'a> {
        self.result
    }

    /// Returns the image of each service. Those in `unpulled` are built. It changes nothing in the cluster.
    pub(super) async fn prepare(
        &mut self,
        draft: &Conversion,
        args: &UpArgs,
        unpulled: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, Image>, CliError> {
        let steps = &draft.steps;
        let mut all = BTreeMap::new();
        let mut by_tag = BTreeMap::new();
        for (step, build) in build_order(steps)? {
            let service = &step.unit.name;
            let kept = if args.build
                || unpulled.contains(service)
                || (build.is_forced && !args.no_build)
            {
                None
            } else if let Some(local) = self.prebuilt(step, build, steps).await? {
                print::note(&format!("{service} gets the image of `skiff compose build`."));
                let platform = self.platform(step, build, draft).await?;
                Some(self.add(service, &platform, local)?)
            } else {
                self.unbuilt(step, build, steps).await?
            };
            let image = match kept {
                Some(image) => image,
                None if args.no_build => {
                    return Err(CliError::Usage(format!(
                        "{service} has no image; run `skiff compose build {service}`"
                    )));
                }
                None => {
                    let (platform, local) = self.build(step, build, draft).await?;
                    self.add(service, &platform, local)?
                }
            };
            if !step.unit.objects.first().is_some_and(view::starts_first) {
                self.result.stopping_first.insert(service.clone());
            }
            by_tag.insert(ImageName::parse(&build.tag).canonical(), image.clone());
            all.insert(step.unit.name.clone(), image);
        }
        for step in steps.iter().filter(|step| step.unit.build.is_none()) {
            let image = match by_tag.get(&ImageName::parse(named(step)).canonical()) {
                Some(image) => image.clone(),
                None => self.loaded(step, named(step)).await?,
            };
            all.insert(step.unit.name.clone(), image);
        }
        Ok(all)
    }

    /// An image that is used by its name.
    async fn loaded(&self, step: &OrderedService, name: &str) -> Result<Image, CliError> {
        let records = images::resolve(&self.cluster.client, name).await?;
        let digests: Vec<_> = records.iter().map(|record| record.config.digest.short()).collect();
        let required = step.unit.objects.first().and_then(architecture);
        let arch = match (required, records.as_slice()) {
            (None, [only]) => only.platform.strip_prefix("linux/"),
            _ => None,
        };
        Ok(Image {
            arch: arch.map(str::to_owned),
            digest: (!digests.is_empty()).then(|| digests.join(",")),
            ..Image::default()
        })
    }

    /// The current release's image for a service.
    fn released(&self, service: &str) -> Option<&'b release::Image> {
        self.basis.inherited()?.images.get(service)
    }

    /// The current release's build for a service. A new service gets that of another with the same `build`, so that
    /// both run the same source.
    fn released_build(
        &self,
        step: &OrderedService,
        build: &Build,
        steps: &[OrderedService],
    ) -> Option<&'b release::Image> {
        let of = |step: &OrderedService| {
            let other = step.unit.build.as_ref().filter(|other| other.is_like(build))?;
            let released = self.released(&step.unit.name)?;
            is_build_of(&released.name, &other.tag).then_some(released)
        };
        let is_new = !build.is_named && self.released(&step.unit.name).is_none();
        let own = self.released(&step.unit.name);
        // A service may have kept another's build in an earlier release.
        let is_shared =
            |own: &&release::Image| steps.iter().filter_map(of).any(|image| image.name == own.name);
        let shared = || steps.iter().find_map(of).filter(|_| is_new);
        of(step).or(own.filter(is_shared)).or_else(shared)
    }

    /// The result of `skiff compose build` on this machine, if the service's image was sent before that.
    pub(super) async fn prebuilt(
        &mut self,
        step: &OrderedService,
        build: &Build,
        steps: &[OrderedService],
    ) -> Result<Option<LocalImage>, CliError> {
        let Some((built, tag)) = docker::kept_builds(build).await.pop_last() else {
            return Ok(None);
        };
        let running = self.released_build(step, build, steps);
        for name in running.map(|image| &image.name).into_iter().chain([&build.tag]) {
            if self.load_time(name).await? > Some(built) {
                return Ok(None);
            }
        }
        let local = LocalImage::from_tag(build, &step.unit.name, &tag).await?;
        Ok(running.is_none_or(|image| image.name != local.name).then_some(local))
    }

    /// The image of a service without `--build`; `None` if the project has none for it.
    async fn unbuilt(
        &mut self,
        step: &OrderedService,
        build: &Build,
        steps: &[OrderedService],
    ) -> Result<Option<Image>, CliError> {
        let service = &step.unit.name;
        let mut image = self.loaded(step, &build.tag).await?;
        let kept = self.released_build(step, build, steps);
        if image.digest.is_none() && kept.is_none() && !build.is_named {
            return Ok(None);
        }
        let released = kept.or(self.released(service));
        image.ports = released.and_then(|image| image.port).into_iter().collect::<Vec<_>>();
        let pulls = |workload: &Value| {
            Container::of(marks::container(workload)).image_pull_policy() == "Always"
        };
        if let Some(kept) = kept
            && !step.unit.objects.first().is_some_and(pulls)
            && (image.digest.is_none()
                || self.load_time(&kept.name).await? > self.load_time(&build.tag).await?)
        {
            image.built = Some(kept.name.clone());
            image.arch.clone_from(&kept.arch);
            image.digest = None;
            self.result.has_kept = true;
        }
        if released.is_some() || image.digest.is_some() {
            print::note(&format!(
                "The image of {service} is not rebuilt; --build deploys changes to its source."
            ));
        }
        Ok(Some(image))
    }

    /// When an image was last sent to the cluster.
    async fn load_time(&mut self, name: &str) -> Result<Option<Millis>, CliError> {
        let name = ImageName::parse(name).canonical();
        let found = self.catalog().await?.items.iter().find(|item| item.record.canonical() == name);
        Ok(found.and_then(|item| Millis::parse(&item.loaded)))
    }

    async fn catalog(&mut self) -> Result<&Catalog, CliError> {
        if self.result.catalog.is_none() {
            let found = images::catalog(&self.cluster.client).await;
            if found.as_ref().is_err_and(|error| error.is(skiff_api::Reason::Forbidden)) {
                print::note("Deploying a build needs the cluster role skiff:image-loader.");
            }
            self.result.catalog = Some(found?);
        }
        Ok(self.result.catalog.get_or_insert_default())
    }

    /// Chooses the platform of a build, and says so if only some nodes have it.
    async fn platform(
        &mut self,
        step: &OrderedService,
        build: &Build,
        draft: &Conversion,
    ) -> Result<String, CliError> {
        let service = &step.unit.name;
        let platforms = self.catalog().await?.platforms.clone();
        let workload = step.unit.objects.first().unwrap_or(&Value::Null);
        let of_data = if platforms.len() > 1 {
            platform::of_data(self.cluster, workload, &draft.shared).await?
        } else {
            None
        };
        let wishes = Wishes {
            listed: &build.platforms,
            required: architecture(workload),
            of_data: of_data.as_deref(),
            running: self.released(service).and_then(|image| image.arch.as_deref()),
            builder: platform::BUILDER,
        };
        let platform = wishes.choose(&platforms, service)?;
        if let Some(note) = platform::restriction(&platforms, platform, service) {
            print::note(&note);
        }
        Ok(platform.to_owned())
    }

    /// Returns the platform too.
    pub(super) async fn build(
        &mut self,
        step: &OrderedService,
        build: &Build,
        draft: &Conversion,
    ) -> Result<(String, LocalImage), CliError> {
        let service = &step.unit.name;
        let platform = self.platform(step, build, draft).await?;
        let mut flags = vec![format!("--platform={platform}")];
        for (name, base) in &build.bases {
            let tag = draft.steps.iter().find(|step| step.unit.name == *base).map_or("", named);
            flags.push(format!("--build-context={name}=docker-image://{tag}"));
        }
        print::note(&format!("Building {service} for {platform}"));
        let local = LocalImage::build(build, service, &self.project.dir, &flags).await?;
        Ok((platform, local))
    }

    /// Makes an image of this machine that of a service.
    fn add(&mut self, service: &str, platform: &str, local: LocalImage) -> Result<Image, CliError> {
        if !platform::is_for(platform, &local.architecture) {
            return Err(CliError::Failed(format!(
                "Docker has built {service} for {} instead of {platform}; nothing was deployed",
                local.architecture
            )));
        }
        let image = Image {
            built: Some(local.name.clone()),
            ports: local.ports.clone(),
            volumes: Some(local.volumes.clone()),
            arch: Some(local.architecture.clone()),
            ..Image::default()
        };
        self.result.images.insert(service.to_owned(), local);
        Ok(image)
    }
}

impl Built<'_> {
    /// Whether the source is still that of an earlier release.
    pub(super) fn are_all_kept(&self) -> bool {
        self.has_kept && self.images.is_empty()
    }

    /// The names of the built images in the cluster.
    pub(super) fn names(&self) -> Vec<String> {
        self.images.values().map(|local| local.name.clone()).collect()
    }

    /// Sends the built images that the cluster lacks.
    pub(super) async fn send(&self) -> Result<(), CliError> {
        let Some(catalog) = &self.catalog else {
            return Ok(());
        };
        let sender = Sender { client: &self.cluster.client, catalog, nodes: &[] };
        let copies = catalog
            .platforms
            .values()
            .sum::<usize>()
            .clamp(1, skiff_engine::policy::images::COPIES_MIN);
        for (service, local) in &self.images {
            let required = self.nodes_in_need(service).await?;
            let is_spread = |entry: &&Entry| {
                entry.record.name == local.name
                    && entry.nodes.len() >= copies
                    && required.iter().all(|node| entry.nodes.contains(node))
            };
            match catalog.items.iter().find(is_spread) {
                Some(known) => {
                    print::note(&format!("The cluster already has {}", local.name));
                    images::record(sender.client, &known.record).await?;
                }
                None => send(&sender, local, &required).await?,
            }
        }
        Ok(())
    }

    /// The nodes on which a service would be stopped in vain, if they could not load its new image.
    async fn nodes_in_need(&self, service: &str) -> Result<Vec<String>, CliError> {
        if !self.stopping_first.contains(service) {
            return Ok(Vec::new());
        }
        let Cluster { client, namespace, .. } = self.cluster;
        let own = ListOptions::labels(format!("app={service}"));
        let pods = client.list::<Pod>(Kind::Pod, Some(namespace), &own).await?.items;
        let running = pods.iter().filter(|pod| pod.status().phase() == "Running");
        Ok(running.map(|pod| pod.spec().node_name().to_owned()).collect())
    }
}

async fn send(
    sender: &Sender<'_>,
    local: &LocalImage,
    required: &[String],
) -> Result<(), CliError> {
    let name = &local.name;
    print::note(&format!("Sending {name}"));
    let pushed = super::push::new_layers(local, sender.known_layers()).await;
    if let Ok(saved) =
        pushed.inspect_err(|error| tracing::debug!(%error, "exporting the whole image"))
    {
        match deliver(sender, &saved, name, required).await {
            // The nodes need a layer that was not read.
            Err(CliError::Process { .. }) => {}
            delivered => return delivered,
        }
    }
    let saved = sender.open(local.save().await?).await;
    let saved = saved.map_err(|source| {
        CliError::process("cannot read the image that Docker has exported", source)
    })?;
    deliver(sender, &saved, name, required).await
}

async fn deliver(
    sender: &Sender<'_>,
    saved: &skiff_image::Saved,
    name: &str,
    required: &[String],
) -> Result<(), CliError> {
    for record in saved.records.iter().take(1) {
        let record = Record { name: name.to_owned(), ..record.clone() };
        sender.check_platform(&record)?;
        let deliveries = sender.send(saved, &record).await?;
        for Delivery { node, outcome } in &deliveries.nodes {
            let Outcome::Error(why) = outcome else {
                continue;
            };
            let failure = format!("node {node} cannot load {name}: {why}");
            if required.contains(node) {
                return Err(CliError::Failed(format!(
                    "{failure}; nothing was deployed, because its service runs there; repair the node, or run `skiff drain {node}`"
                )));
            }
            print::warning(&failure);
        }
        if !images::has_arrived(&deliveries) {
            return Err(CliError::Failed(format!(
                "no node has loaded {name}; nothing was deployed"
            )));
        }
    }
    Ok(())
}
