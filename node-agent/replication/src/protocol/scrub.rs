//! The primary's check of the in-sync copies, one extent at a time: all of them in a scrub, and at once one in which a
//! read has met damage. It overwrites a page only with content that is proven right, or that an administrator chose.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use skiff_api::volume::scrub::{LISTED_BLOCKS_MAX, ScrubReport, ScrubRequest};

use super::checksum::{Checksum, Evidence, Integrity, proven};
use super::map::HOLES_PER_TICK;
use super::peer::{Peer, Positions};
use super::{Disk, LinkId, Message, Shared, Sizes, to_usize};

/// The most pages without a proven copy that are counted: 256 MiB of damage, and 1 MiB of memory.
const UNRESOLVED_MAX: usize = 1 << 16;

/// What a check needs of the primary.
pub(super) struct Copies<'a, D> {
    pub(super) node: &'a str,
    pub(super) size_bytes: u64,
    pub(super) peers: &'a mut BTreeMap<String, Peer>,
    pub(super) positions: &'a mut Positions,
    pub(super) shared: &'a mut Shared<D>,
}

#[derive(Debug, Default)]
pub(super) struct Scrub {
    request: Option<ScrubRequest>,
    /// How far the requested scrub has come.
    checked_bytes: u64,
    is_complete: bool,
    /// What the scrub may still read or skip in this tick.
    extents_left: usize,
    holes_left: usize,
    open: Option<Check>,
    /// The links over which the last check was sent.
    links: Vec<LinkId>,
    /// The offsets of the pages that no copy can repair.
    unresolved: BTreeSet<u64>,
    repaired_bytes: BTreeMap<String, u64>,
}

/// A check travels in the stream of writes, so all copies examine the same point in time.
#[derive(Debug)]
struct Check {
    offset: u64,
    length: usize,
    /// The id of the scrub that it belongs to.
    scrub: Option<u64>,
    own: Vec<Evidence>,
    answers: BTreeMap<LinkId, Answer>,
    /// The pages that the pod has written since then.
    written: BTreeSet<u64>,
}

#[derive(Debug, Default)]
struct Answer {
    node: String,
    /// The pages that differ from the primary's.
    pages: BTreeMap<u64, (Evidence, Bytes)>,
    is_complete: bool,
}

/// One copy's version of a page. `data` is `None` if it is the same as the primary's.
struct Version<'a> {
    node: &'a str,
    link: Option<LinkId>,
    evidence: Evidence,
    data: Option<&'a Bytes>,
}

impl Scrub {
    /// Starts a scrub, unless it is the current one. Without a request, an unfinished scrub stops.
    pub(super) fn request(&mut self, request: Option<&ScrubRequest>) {
        if self.request.as_ref() != request && (request.is_some() || !self.is_complete) {
            self.request = request.cloned();
            self.checked_bytes = 0;
            self.is_complete = false;
        }
    }

    pub(super) const fn tick(&mut self, sizes: Sizes) {
        self.extents_left = sizes.extents_per_tick;
        self.holes_left = HOLES_PER_TICK;
    }

    /// Notes a write of the pod.
    pub(super) fn written(&mut self, offset: u64, length: usize, sizes: Sizes) {
        let first = offset - offset % sizes.page_bytes() as u64;
        for page in (first..offset + length as u64).step_by(sizes.page_bytes()) {
            self.unresolved.remove(&page);
            if let Some(check) = self.open.as_mut().filter(|check| check.covers(page)) {
                check.written.insert(page);
            }
        }
    }

    /// Whether all copies were asked for a page of this range, and none can repair it.
    pub(super) fn is_beyond_repair(
        &self,
        offset: u64,
        length: usize,
        peers: &BTreeMap<String, Peer>,
    ) -> bool {
        let links = peers.values().map(Peer::checked_link);
        let mut pages = self.unresolved.range(offset..offset + length as u64);
        !self.open.as_ref().is_some_and(|check| check.covers(offset))
            && links.eq(self.links.iter().copied().map(Some))
            && pages.next().is_some()
    }

    /// Returns whether the message concerns checks.
    pub(super) fn receive<D>(
        &mut self,
        link: LinkId,
        message: &Message,
        size_bytes: u64,
        shared: &mut Shared<D>,
    ) -> bool {
        let page_bytes = shared.sizes.page_bytes();
        if let Message::Suspect(offset) = *message {
            let extent = (offset < size_bytes).then(|| shared.sizes.extent_at(offset));
            shared.map.suspects.extend(extent);
            return true;
        }
        let Some(check) = &mut self.open else {
            return false;
        };
        let is_page =
            |offset: u64| check.covers(offset) && offset.is_multiple_of(page_bytes as u64);
        let is_valid = matches!(message, Message::Page { offset, data, .. } if is_page(*offset) && data.len() == page_bytes);
        match (check.answers.get_mut(&link), message) {
            (Some(answer), Message::Checked) => answer.is_complete = true,
            (Some(answer), Message::Page { offset, expected, data }) if is_valid => {
                let evidence = Evidence::new(*expected, data);
                answer.pages.insert(*offset, (evidence, data.clone()));
            }
            _ => return false,
        }
        true
    }

    /// Ends the open check if it can, and starts the next.
    pub(super) fn advance(&mut self, copies: &mut Copies<'_, impl Disk>) -> io::Result<()> {
        while self.finish(copies)? && self.begin(copies)? {}
        Ok(())
    }

    /// Returns whether a check was opened.
    fn begin(&mut self, copies: &mut Copies<'_, impl Disk>) -> io::Result<bool> {
        let sizes = copies.shared.sizes;
        let must_wait = |peer: &Peer| peer.is_reconnecting() || peer.log_bytes >= sizes.log_bytes;
        if copies.peers.values().any(must_wait) {
            return Ok(false);
        }
        let suspects = &mut copies.shared.map.suspects;
        let links = copies.peers.values().filter_map(Peer::checked_link);
        if !links.clone().eq(self.links.iter().copied()) {
            self.links = links.collect();
            suspects.extend(self.unresolved.iter().map(|page| sizes.extent_at(*page)));
        }
        let next = match suspects.pop_first().filter(|at| *at < copies.size_bytes) {
            Some(offset) => Some((offset, None)),
            None => self.next_extent(copies)?,
        };
        let Some((offset, scrub)) = next else {
            return Ok(false);
        };
        self.open = Some(Check::send(offset, scrub, copies)?);
        Ok(true)
    }

    /// The scrub's next extent with data and the scrub's id, if this tick's budget allows one.
    fn next_extent(
        &mut self,
        copies: &mut Copies<'_, impl Disk>,
    ) -> io::Result<Option<(u64, Option<u64>)>> {
        if self.is_complete {
            return Ok(None);
        }
        let Some(request) = self.request.as_ref() else {
            return Ok(None);
        };
        while self.checked_bytes < copies.size_bytes && self.holes_left > 0 && self.extents_left > 0
        {
            let offset = copies.shared.sizes.extent_at(self.checked_bytes);
            let length = copies.extent_length(offset);
            if !copies.shared.map.is_unused(offset, length)? {
                self.extents_left -= 1;
                return Ok(Some((offset, Some(request.id))));
            }
            self.holes_left -= 1;
            self.checked_bytes = offset + length as u64;
        }
        self.is_complete = self.checked_bytes >= copies.size_bytes;
        Ok(None)
    }

    /// Returns whether no check is open any more.
    fn finish(&mut self, copies: &mut Copies<'_, impl Disk>) -> io::Result<bool> {
        let Some(check) = &self.open else {
            return Ok(true);
        };
        let is_connected = |link| copies.peers.values().any(|peer| peer.link == Some(link));
        let mut answers = check.answers.iter();
        if answers.any(|(link, answer)| !answer.is_complete && is_connected(*link)) {
            return Ok(false);
        }
        let has_all_answers = check.answers.keys().all(|link| is_connected(*link));
        let doubtful = check.doubtful_pages(copies.shared.sizes);
        if !doubtful.is_empty() && !copies.shared.map.prepare(check.offset, check.length)? {
            return Ok(false);
        }
        let Some(check) = self.open.take() else {
            return Ok(true);
        };
        let request = self.request.clone();
        let request = request.filter(|request| Some(request.id) == check.scrub);
        if !has_all_answers {
            let suspect = check.scrub.is_none().then_some(check.offset);
            copies.shared.map.suspects.extend(suspect);
            return Ok(true);
        }
        self.unresolved.retain(|page| !check.covers(*page));
        let keep = request.as_ref().and_then(|request| request.keep.as_deref());
        for (page, own) in doubtful {
            let versions = check.versions(page, own, copies.node);
            self.resolve(page, &versions, keep, copies)?;
        }
        if request.is_some() {
            self.checked_bytes = check.offset + check.length as u64;
        }
        Ok(true)
    }

    /// Repairs a page, or records that no copy of it is proven right.
    fn resolve(
        &mut self,
        page: u64,
        versions: &[Version<'_>],
        keep: Option<&str>,
        copies: &mut Copies<'_, impl Disk>,
    ) -> io::Result<()> {
        let evidence: Vec<_> = versions.iter().map(|version| version.evidence).collect();
        let kept = versions.iter().find(|version| Some(version.node) == keep);
        let Some(content) = proven(&evidence).or(kept.map(|version| version.evidence.actual))
        else {
            if self.unresolved.len() < UNRESOLVED_MAX {
                self.unresolved.insert(page);
            }
            return copies.dispute(page, versions);
        };
        let source = versions.iter().find(|version| version.evidence.actual == content);
        let data = match source.and_then(|version| version.data) {
            Some(data) => data.clone(),
            None => copies.read_page(page)?,
        };
        if Checksum::of(&data) != content {
            let extent = copies.shared.sizes.extent_at(page);
            copies.shared.map.suspects.insert(extent);
            return Ok(());
        }
        for version in versions {
            if version.evidence.expected != content || version.evidence.actual != content {
                *self.repaired_bytes.entry(version.node.into()).or_default() += data.len() as u64;
            }
        }
        copies.write(page, &data)
    }

    pub(super) fn report(&self, sizes: Sizes) -> ScrubReport {
        let mut report = ScrubReport::default();
        report.id = self.request.as_ref().map(|request| request.id);
        report.checked_bytes = self.checked_bytes;
        report.is_complete = self.is_complete;
        report.damaged_bytes = (self.unresolved.len() * sizes.page_bytes()) as u64;
        let listed = self.unresolved.iter().take(LISTED_BLOCKS_MAX);
        report.damaged_blocks = listed.map(|page| page / sizes.page_bytes() as u64).collect();
        report.repaired_bytes.clone_from(&self.repaired_bytes);
        report
    }
}

impl Check {
    fn send(
        offset: u64,
        scrub: Option<u64>,
        copies: &mut Copies<'_, impl Disk>,
    ) -> io::Result<Self> {
        let length = copies.extent_length(offset);
        let own = copies.shared.map.scan(offset, length)?;
        let pairs = own.iter().flat_map(|evidence| [evidence.expected, evidence.actual]);
        let evidence = Bytes::from(Checksum::encode(pairs));
        let mut answers = BTreeMap::new();
        for (node, peer) in &*copies.peers {
            if let Some(link) = peer.checked_link() {
                let evidence = evidence.clone();
                copies.shared.send(link, Message::Check { offset, evidence });
                let answer = Answer { node: node.clone(), ..Answer::default() };
                answers.insert(link, answer);
            }
        }
        Ok(Self { offset, length, scrub, own, answers, written: BTreeSet::new() })
    }

    fn covers(&self, page: u64) -> bool {
        (self.offset..self.offset + self.length as u64).contains(&page)
    }

    /// The pages that are not the same and intact on all copies, each with the primary's evidence.
    fn doubtful_pages(&self, sizes: Sizes) -> Vec<(u64, Evidence)> {
        let differs = |page| self.answers.values().any(|answer| answer.pages.contains_key(&page));
        let offsets = (self.offset..).step_by(sizes.page_bytes());
        offsets
            .zip(self.own.iter().copied())
            .filter(|(page, own)| own.integrity() != Integrity::Intact || differs(*page))
            .filter(|(page, _)| !self.written.contains(page))
            .collect()
    }

    /// The primary's version comes first.
    fn versions<'a>(&'a self, page: u64, own: Evidence, node: &'a str) -> Vec<Version<'a>> {
        let primary = Version { node, link: None, evidence: own, data: None };
        let others = self.answers.iter().map(|(link, answer)| {
            let theirs = answer.pages.get(&page);
            Version {
                node: &answer.node,
                link: Some(*link),
                evidence: theirs.map_or(own, |(evidence, _)| *evidence),
                data: theirs.map(|(_, data)| data),
            }
        });
        std::iter::once(primary).chain(others).collect()
    }
}

impl<D: Disk> Copies<'_, D> {
    fn extent_length(&self, offset: u64) -> usize {
        to_usize(self.size_bytes - offset).min(self.shared.sizes.extent_bytes())
    }

    fn read_page(&mut self, page: u64) -> io::Result<Bytes> {
        let length = self.extent_length(page).min(self.shared.sizes.page_bytes());
        Ok(self.shared.map.examine(page, length)?.data.into())
    }

    /// Writes a page to every copy, and has it synced.
    fn write(&mut self, page: u64, data: &Bytes) -> io::Result<()> {
        self.shared.map.write(page, data)?;
        self.positions.wanted = self.positions.next();
        for peer in self.peers.values_mut() {
            peer.write(self.positions.wanted, page, data.clone(), self.shared);
        }
        Ok(())
    }

    /// Flags the versions that look intact, so that no resync overwrites one with another.
    fn dispute(&mut self, page: u64, versions: &[Version<'_>]) -> io::Result<()> {
        for version in versions {
            match (version.evidence.integrity(), version.link) {
                (Integrity::Intact, Some(link)) => self.shared.send(link, Message::Dispute(page)),
                (Integrity::Intact, None) => self.shared.map.flag(page, Checksum::DISPUTED)?,
                (Integrity::Disputed | Integrity::Damaged, _) => {}
            }
        }
        Ok(())
    }
}
