//! Has nodes pull and inspect images, so that a release names each by its digest and knows its `VOLUME`. `skiff compose
//! pull` records its digests in ConfigMaps, which the next `up` of each service consumes.

use std::collections::BTreeSet;
use std::time::Duration;

use http::Method;
use serde::Deserialize as _;
use serde_json::{Value, json};
use skiff_api::image::ImageName;
use skiff_api::k8s_openapi::api::core::v1::Secret;
use skiff_api::{Key, Kind, protocol};
use skiff_client::{ClientError, Request};
use skiff_node_contract::inspection::{Answer, Facts, Pull, Question};
use skiff_objects::{ConfigMap, ServiceAccount};
use skiff_operations::objects::write::Reach;
use skiff_operations::release::Basis;
use skiff_operations::release::view::Template;

use super::{images, logins};
use crate::args::{PullArgs, PullPolicy, UpArgs};
use crate::client::connect::Cluster;
use crate::client::images::resolve;
use crate::compose::convert::{Destination, Image, OrderedService};
use crate::compose::project::Project;
use crate::compose::{marks, text};
use crate::output::error::CliError;
use crate::output::print;

/// Asks nodes about the images of a project.
pub(super) struct Inspector<'a> {
    pub cluster: &'a Cluster,
    pub basis: &'a Basis,
    /// The pull secrets that are not stored yet.
    pub logins: &'a [Value],
    pub timeout: Duration,
}

/// The name of the ConfigMap with what was pulled for a service. Its keys are `image` and `digest`.
fn record_name(service: &str) -> String {
    format!("pulled.{service}")
}

fn template(step: &OrderedService) -> Template {
    step.unit.objects.first().map(Template::of).unwrap_or_default()
}

/// When the file has a service's image pulled.
fn policy(step: &OrderedService) -> Pull {
    let template = template(step);
    match template.container().image_pull_policy() {
        "Always" => Pull::Always,
        "Never" => Pull::Never,
        _ => Pull::Missing,
    }
}

/// Whether a service's image comes from a registry, under a name that may mean another one later.
fn follows_a_tag(step: &OrderedService, image: &Image) -> bool {
    image.built.is_none()
        && image.digest.is_none()
        && policy(step) != Pull::Never
        && ImageName::parse(images::named(step)).digest.is_none()
}

impl Inspector<'_> {
    /// The digest that `skiff compose pull` has recorded for a service's image.
    fn pulled(&self, step: &OrderedService) -> Option<String> {
        let name = record_name(&step.unit.name);
        let record = marks::find(&self.basis.live, &[Kind::ConfigMap], &name);
        let data = ConfigMap::of(record).data();
        if data.get("image") != Some(images::named(step)) {
            return None;
        }
        data.get("digest").map(str::to_owned)
    }

    /// The digest under which the current release has a service's image.
    fn released(&self, step: &OrderedService) -> Option<String> {
        let image = self.basis.inherited()?.images.get(&step.unit.name)?;
        let (name, digest) = image.name.split_once('@')?;
        (name == images::named(step)).then(|| digest.to_owned())
    }

    /// The records that a release of these services consumes.
    pub(super) fn records(&self, steps: &[OrderedService]) -> Vec<Key> {
        let keys = steps
            .iter()
            .map(|step| self.cluster.key(Kind::ConfigMap, &record_name(&step.unit.name)));
        let exists = |key: &Key| self.basis.live.iter().any(|(own, _)| own == key);
        keys.filter(exists).collect()
    }

    /// Adds digests and volumes to the services' images. Returns the new services whose image cannot be pulled, and
    /// can be built.
    pub(super) async fn complete(
        &self,
        steps: &[OrderedService],
        known: &mut Destination,
        up: &UpArgs,
    ) -> Result<BTreeSet<String>, CliError> {
        let UpArgs { pull: asked, release: args, no_build, .. } = up;
        let mut to_build = BTreeSet::new();
        for step in steps.iter().filter(|step| step.unit.precedes.is_none()) {
            let name = &step.unit.name;
            let mut image = known.images.get(name).cloned().unwrap_or_default();
            if image.volumes.is_some() {
                continue;
            }
            let pull = match asked {
                _ if args.dry_run || image.built.is_some() || image.digest.is_some() => Pull::Never,
                _ if policy(step) == Pull::Never => Pull::Never,
                Some(PullPolicy::Always) => Pull::Always,
                Some(PullPolicy::Missing) => Pull::Missing,
                Some(PullPolicy::Never) => Pull::Never,
                None => policy(step),
            };
            let failure = self.inspect(step, &mut image, known, pull).await?;
            if let Some(why) = failure {
                let is_new =
                    self.basis.inherited().is_none_or(|release| !release.images.contains_key(name));
                if is_new && step.unit.build.is_some() && !no_build {
                    print::note(&format!("The image of {name} cannot be pulled: {why}"));
                    to_build.insert(name.clone());
                    continue;
                }
                let is_required = *asked == Some(PullPolicy::Always) || self.replaces_another(step);
                if is_required && !args.force {
                    return Err(CliError::Failed(format!(
                        "cannot pull the image of {name}: {why}; nothing was deployed"
                    )));
                }
                print::warning(&format!("cannot pull the image of {name}: {why}"));
            }
            known.images.insert(name.clone(), image);
        }
        Ok(to_build)
    }

    /// Whether the service runs now, with an image of another name.
    fn replaces_another(&self, step: &OrderedService) -> bool {
        let running = marks::find(&self.basis.live, &[Kind::Deployment], &step.unit.name);
        let name = Template::of(running).image().name;
        !running.is_null()
            && ![&name, name.split('@').next().unwrap_or_default()].contains(&images::named(step))
    }

    /// Completes one image. Without an answer it keeps what the current release knows. Returns why a pull has failed.
    async fn inspect(
        &self,
        step: &OrderedService,
        image: &mut Image,
        known: &Destination,
        pull: Pull,
    ) -> Result<Option<String>, CliError> {
        let service = &step.unit.name;
        let released = self.basis.inherited().and_then(|release| release.images.get(service));
        image.volumes = released.map(|image| image.volumes.clone());
        let mut name = image.built.as_deref().unwrap_or(images::named(step)).to_owned();
        let is_pinned = follows_a_tag(step, image);
        image.pinned = self.pulled(step).or(self.released(step)).filter(|_| is_pinned);
        match &image.pinned {
            Some(_) if pull == Pull::Always => {}
            Some(_) if image.pinned == self.released(step) => return Ok(None),
            Some(digest) => name = format!("{name}@{digest}"),
            None => {}
        }
        match self.ask(step, name, known, pull).await {
            Ok(Answer::Found(facts)) => {
                image.pinned = choose(&facts, image.pinned.take()).filter(|_| is_pinned);
                image.volumes = Some(
                    facts
                        .volumes
                        .into_iter()
                        .collect::<BTreeSet<_>>()
                        .into_iter()
                        .collect::<Vec<_>>(),
                );
            }
            Ok(Answer::Failed(why)) => return Ok(Some(why)),
            Ok(Answer::Missing) => {}
            Err(error) if pull == Pull::Always => return Ok(Some(error.to_string())),
            Err(error) if error.is(skiff_api::Reason::Forbidden) => {}
            Err(error) => print::warning(&format!(
                "cannot inspect the image of {service}, so a new VOLUME in it is not kept: {error}"
            )),
        }
        Ok(None)
    }

    async fn ask(
        &self,
        step: &OrderedService,
        image: String,
        known: &Destination,
        pull: Pull,
    ) -> Result<Answer, ClientError> {
        let workload = step.unit.objects.first();
        let question = Question {
            logins: match pull {
                Pull::Never => Vec::new(),
                Pull::Missing | Pull::Always => self.logins_for(&image, known).await,
            },
            image,
            pull,
            service: step.unit.name.clone(),
            arch: workload.and_then(super::platform::architecture).map(str::to_owned),
        };
        let request = Request::new(Method::POST, protocol::IMAGE_INSPECT);
        let request = request.query("namespace", &self.cluster.namespace);
        let mut request = request.json("application/json", &question)?;
        request.timeout = self.timeout;
        self.cluster.client.json(request).await
    }

    /// The pull secrets that the service's pods get: the project's, or else those of the default ServiceAccount.
    async fn logins_for(&self, image: &str, known: &Destination) -> Vec<Secret> {
        let client = &self.cluster.client;
        let own = known.pull_secrets.get(ImageName::parse(image).registry());
        let mut names: Vec<_> = own.cloned().into_iter().collect();
        if names.is_empty() {
            let key = self.cluster.key(Kind::ServiceAccount, "default");
            let account = client.get::<ServiceAccount>(&key).await.unwrap_or_default();
            names.extend(account.image_pull_secrets().iter().map(|login| login.name().to_owned()));
        }
        let mut secrets = Vec::new();
        for name in names {
            let new = self.logins.iter().find(|login| crate::json::name(login) == name);
            secrets.extend(match new {
                Some(secret) => Secret::deserialize(secret).ok(),
                None => client.get(&self.cluster.key(Kind::Secret, &name)).await.ok(),
            });
        }
        secrets
    }
}

/// One of an image's digests. An image may have several, and keeping the `former` one restarts nothing.
fn choose(facts: &Facts, former: Option<String>) -> Option<String> {
    former.filter(|digest| facts.digests.contains(digest)).or(facts.digests.iter().min().cloned())
}

/// Runs `skiff compose pull`.
pub(crate) async fn run(cluster: &Cluster, args: &PullArgs) -> Result<(), CliError> {
    let project = Project::read(&args.of.project)?;
    let mut known = Destination {
        is_up: true,
        selected: text::names(&args.of.services),
        without_dependencies: !args.include_deps,
        ..Destination::default()
    };
    let steps = project.check(&known)?.steps;
    let basis = Box::pin(marks::project(cluster, &project.id).preview()).await?;
    known.namespace.clone_from(&cluster.namespace);
    let logins =
        logins::prepare(&project, &steps, &basis.live, &mut known, args.with_registry_auth).await?;
    let inspector = Inspector { cluster, basis: &basis, logins: &logins, timeout: args.timeout };
    for step in steps.iter().filter(|step| step.unit.precedes.is_none()) {
        let service = &step.unit.name;
        let name = images::named(step);
        let is_loaded = !resolve(&cluster.client, name).await?.is_empty();
        if step.unit.build.is_some() || is_loaded || !follows_a_tag(step, &Image::default()) {
            print::note(&format!(
                "{service} is skipped: its image is built, loaded, fixed by a digest, or never pulled."
            ));
            continue;
        }
        let digest = match inspector.pull(step, &known).await {
            Err(error) if args.ignore_pull_failures => {
                print::warning(error.line().trim_start_matches("error: "));
                continue;
            }
            pulled => pulled?,
        };
        if inspector.pulled(step).is_none() && digest == inspector.released(step) {
            print::line(&format!("{service} has the newest {name}"))?;
            continue;
        }
        let record = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": record_name(service)}, "data": {"image": name, "digest": digest}});
        // Before the first release there may be no namespace, and `up` takes what the nodes have.
        if basis.inherited().is_some() {
            for record in marks::desired(&project.id, &cluster.namespace, &[record]) {
                record.write(&cluster.client, Reach::Store).await?;
            }
        }
        print::line(&format!(
            "{service} gets the {name} of today with the next `skiff compose up`"
        ))?;
    }
    Ok(())
}

impl Inspector<'_> {
    async fn pull(
        &self,
        step: &OrderedService,
        known: &Destination,
    ) -> Result<Option<String>, CliError> {
        let name = images::named(step);
        match self.ask(step, name.to_owned(), known, Pull::Always).await? {
            Answer::Found(facts) => Ok(choose(&facts, self.released(step))),
            Answer::Failed(why) => Err(CliError::Failed(format!("cannot pull {name}: {why}"))),
            Answer::Missing => Err(CliError::Failed(format!("no node has pulled {name}"))),
        }
    }
}
