//! Parses and normalizes container image references.

pub mod record;

/// The default registry.
pub const DOCKER_HUB: &str = "docker.io";

/// The Docker Hub namespace of official images, which a reference may omit.
const OFFICIAL: &str = "library/";

/// The parts of an image reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageName<'a> {
    /// Registry and repository as written, such as `reg.example:5000/shop/web`.
    pub name: &'a str,
    /// The tag, such as `1.2`.
    pub tag: Option<&'a str>,
    /// The digest, such as `sha256:…`.
    pub digest: Option<&'a str>,
}

impl<'a> ImageName<'a> {
    /// Splits an image reference. Validation is left to Docker.
    #[must_use]
    pub fn parse(text: &'a str) -> Self {
        let (text, digest) = match text.split_once('@') {
            Some((name, digest)) => (name, Some(digest)),
            None => (text, None),
        };
        let (name, tag) = match text.rsplit_once(':') {
            // A colon before a slash belongs to a registry's port.
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            Some(_) | None => (text, None),
        };
        Self { name, tag, digest }
    }

    /// Splits the name into registry and repository path.
    fn registry_and_path(&self) -> (&'a str, &'a str) {
        match self.name.split_once('/') {
            Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => {
                (registry(first), rest)
            }
            Some(_) | None => (DOCKER_HUB, self.name),
        }
    }

    /// The image's registry; `docker.io` if the reference names none.
    #[must_use]
    pub fn registry(&self) -> &'a str {
        self.registry_and_path().0
    }

    /// The repository path within the registry, without Docker Hub's `library/` prefix.
    #[must_use]
    pub fn repository(&self) -> &'a str {
        let (registry, path) = self.registry_and_path();
        let official = path.strip_prefix(OFFICIAL);
        official.filter(|_| registry == DOCKER_HUB).unwrap_or(path)
    }

    /// Whether the tag is `latest`, written or implied.
    #[must_use]
    pub fn is_latest(&self) -> bool {
        match self.tag {
            Some(tag) => tag == "latest",
            None => self.digest.is_none(),
        }
    }

    /// The normalized reference: `web` and `docker.io/library/web:latest` give the same result.
    #[must_use]
    pub fn canonical(&self) -> String {
        let (registry, path) = (self.registry(), self.repository());
        match self.digest {
            Some(digest) => format!("{registry}/{path}@{digest}"),
            None => format!("{registry}/{path}:{}", self.tag.unwrap_or("latest")),
        }
    }
}

/// Normalizes a registry host: Docker Hub has several host names.
#[must_use]
pub fn registry(host: &str) -> &str {
    match host {
        "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_split_into_its_parts() {
        let digest = "reg.local/a/b@sha256:12ab";
        let cases = [
            // Columns: image name, registry, repository, whether the tag is `latest`, canonical name.
            ("web", "docker.io", "web", true, "docker.io/web:latest"),
            ("library/web:latest", "docker.io", "web", true, "docker.io/web:latest"),
            ("index.docker.io/shop/web:1", "docker.io", "shop/web", false, "docker.io/shop/web:1"),
            ("reg:5000/web", "reg:5000", "web", true, "reg:5000/web:latest"),
            (
                "localhost/library/web:1",
                "localhost",
                "library/web",
                false,
                "localhost/library/web:1",
            ),
            (digest, "reg.local", "a/b", false, digest),
            ("reg.local/a/b:v2@sha256:12ab", "reg.local", "a/b", false, digest),
        ];
        for (written, registry, repository, latest, canonical) in cases {
            let name = ImageName::parse(written);
            assert_eq!(name.registry(), registry, "{written}");
            assert_eq!(name.repository(), repository, "{written}");
            assert_eq!(name.is_latest(), latest, "{written}");
            assert_eq!(name.canonical(), canonical, "{written}");
        }
    }
}
