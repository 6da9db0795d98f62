//! Rules about a path in a program's last error: relates it to the mount that holds it, and to the container's user.

use serde_json::json;
use skiff_api::finding::Cause;
use skiff_api::json::{at, text};
use skiff_api::{Kind, Object, Phase};
use skiff_objects::{Parse as _, ServiceAccount, Volume};

use super::Container;
use crate::edit::restart;
use crate::environment::{Backing, Mount, Origin, each};
use crate::output::{Complaint, Output, paths};
use crate::problem::Problem;
use crate::rules::pods::are_siblings;
use crate::text::{listed, resembles};

const TOKEN_DIRECTORY: &str = "/run/secrets/kubernetes.io/serviceaccount";

fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

impl Container<'_> {
    /// The mount that holds a path of a line.
    fn mount_in(&self, line: &str) -> Option<&Mount> {
        paths(line).find_map(|path| self.environment().mount_of(path))
    }

    pub(super) fn read_only(&self, output: &Output) -> Option<Problem> {
        let pod = self.pod;
        let line = output.about(Complaint::ReadOnly)?;
        let set = |pointer: &String| at(&pod.value, pointer) == true;
        let Some(mount) = self.mount_in(line) else {
            let flag = Some(self.field("/securityContext/readOnlyRootFilesystem")).filter(set)?;
            let summary =
                self.sentence("writes outside its volumes, and has readOnlyRootFilesystem");
            let problem = pod.at(Cause::ReadOnlyFileSystem, &flag, summary);
            return Some(problem.fix(pod.advise("Mount a writable volume at that path")));
        };
        let own = |pointer: &str, why: &str| {
            let what =
                format!("writes to {}, where {} is mounted, {why}", mount.path, mount.title());
            pod.at(Cause::ReadOnlyFileSystem, pointer, self.sentence(&what))
        };
        if matches!(mount.backing, Backing::Config(_)) {
            let advice = pod.advise("Mount single files, or let it write to a volume");
            return Some(own(&mount.pointer, "which is always read-only").fix(advice));
        }
        let flags = [
            format!("{}/readOnly", mount.pointer),
            format!("{}/persistentVolumeClaim/readOnly", mount.volume),
        ];
        let flag = flags.into_iter().find(set)?;
        let problem = own(&flag, "with readOnly set").fix(pod.advise("Make the mount writable"));
        Some(problem.or_try(pod.set(&flag, ()).untestable()))
    }

    /// The JSON pointer and the value of the mode of a mount's files.
    pub(super) fn mode_of<'m>(&self, mount: &'m Mount) -> Option<(&'m str, i64)> {
        let Backing::Config(pointer) = &mount.backing else {
            return None;
        };
        Some((pointer, at(&self.pod.value, pointer).as_i64()?))
    }

    /// What limits a container whose access was denied. Nobody has looked at the file's owner, so this is a guess.
    pub(super) fn forbidden(&self, output: &Output) -> Option<Problem> {
        let pod = self.pod;
        let line = output.about(Complaint::Denied)?;
        let user = &self.environment().user;
        let mount = self.mount_in(line);
        let own = |pointer: &str, what: &str, advice: &str| {
            let problem = pod.at(Cause::PermissionDenied, pointer, self.sentence(what));
            Some(problem.fix(pod.advise(advice)).guessed())
        };
        let runs = format!("runs as user {}", user.name.as_deref().unwrap_or("root"));
        if let Some((mount, (pointer, mode))) =
            mount.and_then(|mount| Some((mount, self.mode_of(mount)?)))
        {
            let what = format!(
                "{runs}, and the files of {} belong to root, with the mode {mode:04o}",
                mount.title()
            );
            return own(pointer, &what, "Change defaultMode, or set fsGroup");
        }
        if user.name.is_none() {
            let dropped: Vec<_> =
                self.spec.security_context().capabilities().drop().iter().collect();
            dropped.first()?;
            let what = format!("drops the capabilities {}", listed(dropped));
            return own(
                &self.field("/securityContext/capabilities"),
                &what,
                "Add the one that it needs",
            );
        }
        let place = match mount {
            Some(mount) => format!(
                "and the files in {} at {} may belong to another user",
                self.kind_of(mount),
                mount.path
            ),
            // Applications deny their own users in the same words.
            None => paths(line)
                .next()
                .map(|_| "and that path is in its image, not in a volume".to_owned())?,
        };
        let pointer = user.pointer.clone().unwrap_or_else(|| self.field("/image"));
        own(
            &pointer,
            &format!("{runs}, {place}"),
            "Give that user the files (for a claim, with fsGroup), or run as their owner",
        )
    }

    /// A mount's title, with the directory of a host path.
    fn kind_of(&self, mount: &Mount) -> String {
        let node = self.pod.value.spec().node_name();
        match Volume::of(at(&self.pod.value, &mount.volume)).host_path().path_opt() {
            Some(path) => format!("the host path {path} of node {node}"),
            None => mount.title(),
        }
    }

    pub(super) fn missing_file(&self, output: &Output) -> Option<Problem> {
        const AUTOMOUNT: &str = "/spec/automountServiceAccountToken";
        let pod = self.pod;
        let line = output.about(Complaint::NoFile)?;
        let account = pod.key_of(Kind::ServiceAccount, pod.value.spec().service_account_name());
        let of_account = || {
            pod.rules.get(&account)?.parse::<ServiceAccount>().automount_service_account_token_opt()
        };
        if line.contains(TOKEN_DIRECTORY)
            && pod.written(AUTOMOUNT).as_bool().or_else(of_account) == Some(false)
        {
            let summary =
                self.sentence("needs its API token, but automountServiceAccountToken is false");
            let problem = pod.at(Cause::ServiceAccountDenied, AUTOMOUNT, summary);
            let repair = pod.set(AUTOMOUNT, true).untestable();
            return Some(problem.fix(pod.advise("Set it to true for this pod")).or_try(repair));
        }
        self.misplaced(paths(line).next()?)
    }

    /// What is mounted at a path that a program does not find, or where a file of that name is.
    pub(super) fn misplaced(&self, path: &str) -> Option<Problem> {
        let environment = self.environment();
        if environment.files().any(|(_, file)| file.path == path) {
            return None;
        }
        let elsewhere = || self.mounted_elsewhere(path);
        let found = environment.mount_of(path).map(|mount| self.covering(mount));
        Some(self.written_elsewhere(path).or(found).or_else(elsewhere)?.guessed())
    }

    /// A file of that name that another container's command has in another directory.
    fn written_elsewhere(&self, path: &str) -> Option<Problem> {
        self.others().find_map(|other| {
            let mut named = other.environment().arguments.iter().flat_map(|(word, _)| paths(word));
            let theirs =
                named.find(|other| *other != path && file_name(other) == file_name(path))?;
            let summary = other.sentence(&format!("has that file at {theirs}"));
            Some(self.wrong_mount(&self.field("/volumeMounts"), summary))
        })
    }

    fn wrong_mount(&self, pointer: &str, summary: String) -> Problem {
        let problem = self.pod.at(Cause::WrongMount, pointer, summary);
        problem.fix(self.pod.advise("Correct the mount, or the program's path"))
    }

    /// Says what a mount provides.
    pub(super) fn covering(&self, mount: &Mount) -> Problem {
        let mut summary = format!(
            "The {} is mounted over {}, and hides the image's files there.",
            self.kind_of(mount).trim_start_matches("the "),
            mount.path
        );
        if matches!(mount.backing, Backing::Config(_)) && !mount.is_partial {
            summary +=
                &format!(" It provides: {}.", listed(mount.files.iter().map(|file| &file.path)));
        }
        if !mount.omitted.is_empty() {
            summary += &format!(" Its items or subPath leave out: {}.", listed(&mount.omitted));
        }
        let problem = self.wrong_mount(&format!("{}/mountPath", mount.pointer), summary);
        mount.sources.iter().fold(problem, Problem::involving)
    }

    /// A file of the same name in another place, or a volume that the container does not mount there.
    fn mounted_elsewhere(&self, path: &str) -> Option<Problem> {
        let environment = self.environment();
        let is_meant = |other: &str| resembles(file_name(other), file_name(path));
        if let Some((mount, file)) = environment.files().find(|(_, file)| is_meant(&file.path)) {
            let summary = format!("The {} provides that file as {}.", mount.title(), file.path);
            return Some(self.wrong_mount(&format!("{}/mountPath", mount.pointer), summary));
        }
        let mut volumes = each(&self.pod.value, "/spec/volumes");
        let unused = volumes
            .find(|volume| environment.mounts.iter().all(|mount| mount.volume != *volume))?;
        let name = text(at(&self.pod.value, &unused), "/name");
        let summary = self.sentence(&format!("does not mount the pod's volume {name}"));
        Some(self.wrong_mount(&self.field("/volumeMounts"), summary))
    }

    /// A mount whose `subPath` does not exist, or a directory that is mounted on a file.
    pub(super) fn misplaced_mount(&self) -> Option<Problem> {
        let mut known = self
            .environment()
            .mounts
            .iter()
            .filter(|mount| !mount.sources.is_empty() && !mount.is_partial);
        known.find_map(|mount| {
            let title = mount.title();
            let summary = if mount.sub_path.is_empty() {
                mount.files.iter().find(|file| file.entry == file_name(&mount.path))?;
                format!("The mount of {title} has no subPath, so {} would be a directory and not a file.", mount.path)
            } else {
                if !mount.files.is_empty() { return None; }
                format!("The subPath {} is not a file of {title}, which has: {}.", mount.sub_path, listed(&mount.omitted))
            };
            Some(self.wrong_mount(&format!("{}/subPath", mount.pointer), summary))
        })
    }

    /// A mounted file that an error of parsing names.
    pub(super) fn rejected_file(&self, output: &Output) -> Option<Problem> {
        output.about(Complaint::Invalid)?;
        let mut files = self.environment().files();
        let (mount, file) = files.find(|(_, file)| output.names(&file.path))?;
        let mut summary = format!(
            "The program rejects {}, which is the key {} of {}.",
            file.path,
            file.entry,
            mount.title()
        );
        if file.content.contains(&b'\r') {
            summary += " It has Windows line endings.";
        }
        let origin = Origin::Entry(file.object.clone(), file.entry.clone());
        Some(self.pod.at_origin(Cause::BadConfigFile, &origin, summary, "Correct it").guessed())
    }

    /// A lock in a claim that another running pod uses.
    pub(super) fn locked(&self, output: &Output) -> Option<Problem> {
        let pod = self.pod;
        output.about(Complaint::Locked)?;
        let is_other = |other: &&Object| {
            other.key() != pod.object.key()
                && other.pod().is_some_and(|view| view.phase == Phase::Running)
        };
        let (mount, holder) = self.environment().mounts.iter().find_map(|mount| {
            let Backing::Claim(claim) = &mount.backing else {
                return None;
            };
            Some((mount, pod.rules.users_of(claim).into_iter().find(is_other)?))
        })?;
        let summary = self.sentence(&format!(
            "cannot lock its data, and pod {} uses the same {}",
            holder.key().name,
            mount.title()
        ));
        let is_predecessor = pod.source.kind() == Kind::Deployment
            && pod.rules.open(holder).source.key() == pod.source.key()
            && !are_siblings(holder, pod.object);
        if !is_predecessor {
            let problem = pod.at(Cause::ClaimInUse, &mount.volume, summary);
            return Some(problem.fix(pod.advise("Run one replica, or give each its own volume")));
        }
        let summary = summary + " A rolling update keeps that pod until this one is ready.";
        let problem = Problem::new(Cause::ClaimInUse, pod.source.key(), "spec.strategy", summary);
        let edit =
            restart(pod.source, pod.rules.now)?.set("/spec/strategy", json!({"type": "Recreate"}));
        Some(
            problem
                .fix(pod.advise("Stop the old pod first, with the strategy Recreate"))
                .or_try(edit.untestable()),
        )
    }
}
