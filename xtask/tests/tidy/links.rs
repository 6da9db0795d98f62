//! Checks that each relative link in the manual leads to a file and a heading that exist.

use std::path::{Path, PathBuf};

use super::{assert_none, files_below, read, root};

const TOP_PAGES: [&str; 5] =
    ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"];

#[test]
fn every_link_in_the_manual_has_its_target() {
    let mut pages = files_below(&root().join("docs"), "md");
    pages.extend(TOP_PAGES.map(|name| root().join(name)));
    assert_none(pages.iter().flat_map(|page| broken_links(page)));
}

fn broken_links(page: &Path) -> Vec<String> {
    let text = prose(page);
    let links = text.split("](").skip(1).filter_map(|end| end.split(')').next());
    links
        .filter(|link| !link.contains("://") && !has_target(page, link))
        .map(|link| format!("{}: {link}", page.display()))
        .collect()
}

fn has_target(page: &Path, link: &str) -> bool {
    let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => PathBuf::from(page),
        _ => page.with_file_name(file),
    };
    if fragment.is_empty() || !target.is_file() {
        return target.exists();
    }
    let text = prose(&target);
    text.lines().filter(|line| line.starts_with('#')).any(|heading| anchor(heading) == fragment)
}

/// The fragment that leads to a heading.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches(['#', ' ']).to_lowercase();
    let kept = |c: &char| c.is_alphanumeric() || matches!(c, '-' | '_');
    title.replace(' ', "-").chars().filter(kept).collect()
}

/// A page without its code blocks.
fn prose(page: &Path) -> String {
    read(page).split("```").step_by(2).collect()
}
