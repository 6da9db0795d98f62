//! Decides what a relative bind mount becomes: a copy, a host path or a claim. It is never silently empty, and keeps what
//! it has become once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use super::content::{self, Files};
use super::files::{PathEntry, normalize_path};
use super::mount::{Mount, MountSource};
use super::volumes::Volumes;
use super::{Context, Draft, anonymous};
use crate::output::print::quote;

/// What an SQLite database begins with.
const SQLITE: &[u8] = b"SQLite format 3\0";

/// What the cluster knows of a project's relative paths. A path is spelled as [`spelling`] does.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownPaths {
    /// Whether the command runs on the node of the project's data.
    pub is_on_node: bool,
    /// Whether the command gives directories their claims.
    pub is_import: bool,
    /// The paths that have a claim.
    pub claims: BTreeSet<String>,
    /// The paths that are host paths, each with that.
    pub host_paths: BTreeMap<String, String>,
    /// The host paths and the copies that are deployed.
    pub deployed: Vec<DeployedMount>,
}

/// A mount of a deployed service.
#[derive(Clone, Debug)]
pub(crate) struct DeployedMount {
    pub service: String,
    pub target: String,
    /// `None` for a copy.
    pub host_path: Option<String>,
}

/// A directory that has a claim, or that `import` could give one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    /// The name by which a Compose file can refer to its claim.
    pub volume: String,
    /// Its path on this machine.
    pub local_path: String,
    /// Whether it has files there.
    pub has_files: bool,
    pub is_written: bool,
    /// The host path that it is deployed as.
    pub host_path: Option<String>,
    pub mounts: Vec<DirectoryMount>,
}

/// Where a service mounts a [`Directory`], or a part of it.
#[derive(Clone, Debug)]
pub(crate) struct DirectoryMount {
    pub service: String,
    pub target: String,
    /// The path in the directory.
    pub below: PathBuf,
}

/// What a service gets.
pub(super) enum Source {
    /// A copy of these files. The flag says that the path is a single one.
    Copy(Files, bool),
    HostPath(String),
    /// The claim of this directory, and the path in it.
    Claim(String, PathBuf),
    /// An empty directory that nobody writes.
    Empty,
}

/// A bind mount in the Compose file.
#[derive(Clone, Debug)]
struct Bind {
    service: String,
    target: String,
    /// Its path in the file, after [`spelling`].
    path: String,
    /// That path on this machine.
    place: PathBuf,
    is_written: bool,
}

/// The bind mounts of a project, and what becomes of them.
#[derive(Debug, Default)]
pub(super) struct Binds {
    all: Vec<Bind>,
    services: BTreeSet<String>,
    /// By their paths in the file.
    pub directories: BTreeMap<String, Directory>,
    /// What [`KnownPaths::host_paths`] must have from now on.
    pub host_paths: BTreeMap<String, String>,
}

/// One spelling for each path: `.`, `./a`, `../a`, `~/a` or `/a`.
fn spelling(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." && parts.last().is_some_and(|last| !matches!(*last, ".." | "~")) {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    if path.starts_with('/') {
        return normalize_path(Path::new(path));
    }
    if !matches!(parts.first(), Some(&(".." | "~"))) {
        parts.insert(0, ".");
    }
    parts.join("/")
}

/// `path` without as many last components as `end` has.
pub(crate) fn without_end<'a>(path: &'a Path, end: &Path) -> Option<&'a Path> {
    path.ancestors().nth(end.components().count())
}

impl Bind {
    fn new(service: &str, mount: &Mount<'_>, path: &str, context: &Context<'_>) -> Self {
        Self {
            service: service.to_owned(),
            target: mount.target.clone(),
            path: spelling(path),
            place: context.absolute(path).into(),
            is_written: !mount.is_read_only,
        }
    }

    fn is_relative(&self) -> bool {
        !self.path.starts_with('/')
    }

    /// The host path that a version which recorded none has deployed it as, perhaps from another checkout.
    fn deployed_at<'a>(
        &self,
        known: &'a KnownPaths,
        services: &BTreeSet<String>,
    ) -> Option<&'a Path> {
        let is_name =
            |part: &Component<'_>| matches!(part, Component::Normal(name) if *name != "~");
        let end: PathBuf = Path::new(&self.path).components().filter(is_name).collect();
        let ranked = known.deployed.iter().filter_map(|mount| {
            let path = Path::new(mount.host_path.as_ref()?);
            let is_alike = mount.target == self.target && path.ends_with(&end);
            let is_own = is_alike && mount.service == self.service;
            let is_renamed = is_alike && !services.contains(&mount.service);
            (is_own || is_renamed || path == self.place).then_some((is_own, path))
        });
        ranked.max().map(|(_, path)| path)
    }

    fn is_deployed_as_copy(&self, known: &KnownPaths) -> bool {
        known.deployed.iter().any(|mount| {
            mount.host_path.is_none()
                && mount.service == self.service
                && mount.target == self.target
        })
    }
}

impl Binds {
    pub(super) fn of(drafts: &[Draft<'_>], volumes: &Volumes<'_>, context: &Context<'_>) -> Self {
        let mut all = Vec::new();
        for draft in drafts {
            for mount in &draft.mounts {
                let path = match &mount.source {
                    MountSource::Path(path) => Some(path.as_str()),
                    MountSource::Named(key) => volumes.device(key),
                    MountSource::File(_) | MountSource::Anonymous | MountSource::Memory(_) => None,
                };
                all.extend(path.map(|path| Bind::new(&draft.name, mount, path, context)));
            }
        }
        // Elsewhere, an absolute path is no directory of this machine.
        if context.target.paths.as_ref().is_some_and(|known| !known.is_on_node) {
            all.retain(Bind::is_relative);
        }
        let services = drafts.iter().map(|draft| draft.name.clone()).collect();
        Self { all, services, ..Self::default() }
    }

    /// What a service gets for a path of this machine. `None` after an error.
    pub(super) fn source(
        &mut self,
        service: &str,
        mount: &Mount<'_>,
        path: &str,
        context: &Context<'_>,
    ) -> Option<Source> {
        let own = Bind::new(service, mount, path, context);
        let is_file = Found::at(&own.path, context).is_file();
        // A copy would not show what a service writes.
        let is_written = self.all.iter().filter(|other| other.is_written).any(|other| {
            if other.place == own.place {
                !is_file
            } else {
                other.path != "/" && own.place.starts_with(&other.place)
                    || other.place.starts_with(&own.place)
            }
        });
        let around = self.all.iter().filter(|other| {
            is_written && other.is_relative() && own.place.starts_with(&other.place)
        });
        let root =
            around.min_by_key(|other| other.place.components().count()).unwrap_or(&own).clone();
        let copy =
            (!is_written).then(|| content::small_files(Path::new(&own.path), context.read_path));
        let found = Found::at(&root.path, context);
        let request = Request { own, root, found, copy, is_file, mount, context };
        match &context.target.paths {
            Some(known) => self.decide(request, known),
            None => Some(request.without_cluster()),
        }
    }

    fn decide(&mut self, request: Request<'_>, known: &KnownPaths) -> Option<Source> {
        let root = &request.root;
        if let Some(path) = known.claims.iter().find(|path| request.lies_in(path)) {
            if !request.found.is_empty() && !known.is_import {
                request.warn_of_claim(path);
            }
            return Some(self.claim(path, &request, None));
        }
        let is_inside =
            |path: &&String| Path::new(&request.context.absolute(path)).starts_with(&root.place);
        if !request.has_copy()
            && let Some(path) = known.claims.iter().find(is_inside)
        {
            return request.refuse(format!("{} would not show the files of {path}, which has a volume of its own; mount the parts of {0} one by one", root.path));
        }
        let Some((path, host_path)) = self.earlier_host_path(&request, known) else {
            return self.first_decision(request, known);
        };
        if known.is_import && !request.found.is_file() {
            return Some(self.claim(&path, &request, Some(host_path)));
        }
        if !known.is_on_node || host_path != request.context.absolute(&path) {
            request.warn(format!(
                "{path} stays {host_path} on the node, so the files that are here are not sent"
            ));
        }
        Some(self.host_path(path, host_path, &request))
    }

    /// The path around a mount that is a host path already, with that.
    fn earlier_host_path(
        &self,
        request: &Request<'_>,
        known: &KnownPaths,
    ) -> Option<(String, String)> {
        let (path, host_path) =
            match known.host_paths.iter().find(|(path, _)| request.lies_in(path)) {
                Some((path, host_path)) => (path.clone(), host_path.clone()),
                None => (request.root.path.clone(), self.deployed_at(request, known)?),
            };
        // As under Docker, the directory follows a checkout that has moved on the node.
        let has_moved = known.is_on_node
            && !request.found.is_empty()
            && Found::at(&host_path, request.context) == Found::Nothing;
        if has_moved { None } else { Some((path, host_path)) }
    }

    /// Decides about a path that is neither a claim nor a host path yet.
    fn first_decision(&mut self, request: Request<'_>, known: &KnownPaths) -> Option<Source> {
        let Request { own, root, found, .. } = &request;
        if known.is_import && !found.is_file() && !request.has_copy() {
            return Some(self.claim(&root.path, &request, None));
        }
        if *found == Found::Nothing && own.is_deployed_as_copy(known) {
            return request.refuse(format!("{} does not exist here, and the service has a copy of it now; bring it here, or remove the mount", own.path));
        }
        let is_database = own.is_written && *found == Found::Database;
        let stays_writable = own.is_written && (is_database || !own.is_deployed_as_copy(known));
        if known.is_on_node && (!request.has_copy() || stays_writable) {
            if found.is_empty() {
                // Docker Compose may have its data in another checkout.
                self.note_directory(&root.path, &request, None);
            }
            let host_path = root.place.display().to_string();
            return Some(self.host_path(root.path.clone(), host_path, &request));
        }
        if is_database {
            return request.refuse(format!("{} is empty or an SQLite database, and the service would only get a read-only copy; move it into a directory, and mount that", own.path));
        }
        self.elsewhere(request)
    }

    /// Decides about a new path that the node does not have.
    fn elsewhere(&mut self, request: Request<'_>) -> Option<Source> {
        let found = request.found;
        let path = &request.root.path;
        let import = format!("`skiff compose import {}` copies it into a volume", quote(path));
        match (&request.copy, found) {
            (None, _) if found.is_empty() => Some(self.claim(path, &request, None)),
            (Some(_), _) if found.is_empty() => {
                request.warn(format!("{path} is empty or missing here, so the service gets an empty directory"));
                self.note_directory(path, &request, None);
                Some(Source::Empty)
            }
            (None, _) => request.refuse(format!(
                "{path} has files here that the service would not get. If they are data, {import}. If they are code or settings, mount them with `:ro`, or put them into the image"
            )),
            (Some(Err(why)), Found::Directory) => request.refuse(format!("cannot send {path}: {why}. Put it into the image, or if it is data, {import}")),
            (Some(Err(why)), _) => request.refuse(format!("cannot send {path}: {why}. Put it into the image, or into a directory that `skiff compose import` copies")),
            (Some(Ok(_)), _) => request.into_copy(),
        }
    }

    /// The host path of a request's root, from those of the mounts in it.
    fn deployed_at(&self, request: &Request<'_>, known: &KnownPaths) -> Option<String> {
        let root = &request.root;
        let others = self.all.iter().filter(|other| request.copy.is_none() && other.is_relative());
        std::iter::once(root).chain(others).find_map(|bind| {
            let below = bind.place.strip_prefix(&root.place).ok()?;
            let recorded = known.host_paths.get(&bind.path).map(Path::new);
            let path = recorded.or_else(|| bind.deployed_at(known, &self.services))?;
            Some(without_end(path, below)?.display().to_string())
        })
    }

    fn host_path(&mut self, path: String, host_path: String, request: &Request<'_>) -> Source {
        let source = normalize_path(&Path::new(&host_path).join(request.below(&path)));
        self.host_paths.insert(path, host_path);
        Source::HostPath(source)
    }

    fn claim(&mut self, path: &str, request: &Request<'_>, host_path: Option<String>) -> Source {
        self.note_directory(path, request, host_path);
        Source::Claim(path.to_owned(), request.below(path))
    }

    fn note_directory(&mut self, path: &str, request: &Request<'_>, host_path: Option<String>) {
        let Request { own, context, .. } = request;
        let directory = self.directories.entry(path.to_owned()).or_insert_with(|| Directory {
            volume: anonymous::directory_name(context.project, path),
            local_path: context.absolute(path),
            has_files: !Found::at(path, context).is_empty(),
            host_path,
            ..Directory::default()
        });
        directory.is_written |= own.is_written;
        directory.mounts.push(DirectoryMount {
            service: own.service.clone(),
            target: own.target.clone(),
            below: request.below(path),
        });
    }
}

/// What this machine has at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    Nothing,
    EmptyDirectory,
    Directory,
    File,
    /// A file that a program keeps its data in.
    Database,
}

impl Found {
    fn at(path: &str, context: &Context<'_>) -> Self {
        match (context.read_path)(Path::new(path)) {
            Ok(PathEntry::Missing) => Self::Nothing,
            Ok(PathEntry::Directory(names)) if names.is_empty() => Self::EmptyDirectory,
            // A database's directory often belongs to another user.
            Ok(PathEntry::Directory(_)) | Err(_) => Self::Directory,
            Ok(PathEntry::File(file))
                if file.content.is_empty() || file.content.starts_with(SQLITE) =>
            {
                Self::Database
            }
            Ok(
                PathEntry::File(_) | PathEntry::Stream(_) | PathEntry::TooLarge | PathEntry::Other,
            ) => Self::File,
        }
    }

    const fn is_empty(self) -> bool {
        matches!(self, Self::Nothing | Self::EmptyDirectory)
    }

    const fn is_file(self) -> bool {
        matches!(self, Self::File | Self::Database)
    }
}

/// One mount that awaits its source.
struct Request<'a> {
    own: Bind,
    /// The outermost mount whose directory it must share.
    root: Bind,
    /// What this machine has at the root.
    found: Found,
    /// Its files. `None` if a service writes them.
    copy: Option<Result<Files, content::NoCopy>>,
    is_file: bool,
    mount: &'a Mount<'a>,
    context: &'a Context<'a>,
}

impl Request<'_> {
    fn has_copy(&self) -> bool {
        matches!(&self.copy, Some(Ok(files)) if !files.is_empty())
    }

    /// Whether it takes its files from this path. A copy belongs only to its own.
    fn lies_in(&self, path: &str) -> bool {
        let place = self.context.absolute(path);
        self.root.place == Path::new(&place)
            || !self.has_copy() && self.root.place.starts_with(place)
    }

    fn warn(&self, text: String) {
        self.mount.item.warn(text);
    }

    fn warn_of_claim(&self, path: &str) {
        // A developer's files must not be offered in place of what production has written.
        let advice = match self.copy {
            Some(_) => format!("; `skiff compose import --replace {}` sends them", quote(path)),
            None => String::new(),
        };
        self.warn(format!("{path} is a volume, so the files that are here are not sent{advice}"));
    }

    /// An import goes on, because it needs only the directories.
    fn refuse(&self, text: String) -> Option<Source> {
        if self.context.target.paths.as_ref().is_none_or(|known| !known.is_import) {
            self.mount.item.error(text);
        }
        None
    }

    /// Its path in a directory around it.
    fn below(&self, directory: &str) -> PathBuf {
        self.own
            .place
            .strip_prefix(self.context.absolute(directory))
            .map(Path::to_owned)
            .unwrap_or_default()
    }

    fn into_copy(self) -> Option<Source> {
        if self.own.is_written {
            self.warn(format!("the container gets a read-only copy of {}", self.own.path));
        }
        Some(Source::Copy(self.copy?.ok()?, self.is_file))
    }

    /// What manifests get, of which nobody knows where they are applied.
    fn without_cluster(self) -> Source {
        let place = self.own.place.display().to_string();
        let effect = match &self.copy {
            Some(Ok(files)) if !files.is_empty() => return self.into_copy().unwrap_or(Source::Empty),
            _ if Found::at(&self.own.path, self.context).is_empty() => String::new(),
            Some(Err(why)) => format!(", so the service does not get what is here: {why}"),
            Some(Ok(_)) | None => ", so the service does not get the files that are here; if no service writes them, `:ro` gives it a copy".to_owned(),
        };
        self.warn(format!("mounted from {place} on the pod's node{effect}"));
        Source::HostPath(place)
    }
}

/// Refuses an absolute path in the project's directory, such as `${PWD}/data`, whose files the node would not have.
pub(super) fn check_absolute(mount: &Mount<'_>, path: &str, context: &Context<'_>) {
    let Some(known) =
        context.target.paths.as_ref().filter(|known| !known.is_on_node && !known.is_import)
    else {
        return;
    };
    let place = context.absolute(path);
    let is_deployed = known.deployed.iter().any(|mount| mount.host_path.as_ref() == Some(&place));
    if let Ok(relative) = Path::new(&place).strip_prefix(context.project_dir)
        && context.project_dir.parent().is_some()
        && !is_deployed
        && !Found::at(&place, context).is_empty()
    {
        mount.item.error(format!("{place} is a path of this machine, and the node would not get its files; write it as {}", spelling(&relative.display().to_string())));
    }
}
