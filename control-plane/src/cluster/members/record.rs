//! The file `member.json` in the data directory: this server's id and the last known member list. It lets a restarting
//! server find its peers before it has replayed its log.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skiff_store::private::{FileError, sync_dir, write_secret};

use super::{Member, Members};

/// File name of the member record.
const FILE: &str = "member.json";
/// Member id of the server that creates a cluster.
const FOUNDER: u64 = 1;

/// The content of `member.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// This server's id in the Raft group.
    pub id: u64,
    /// This server's name.
    pub name: String,
    /// The initial voters of the Raft group, needed to replay a log from its start.
    pub founders: Vec<u64>,
    /// Revision of `members`.
    pub revision: u64,
    /// The last known member list.
    pub members: Vec<Member>,
}

/// Why `member.json` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The file cannot be parsed.
    #[error(
        "{path} is damaged; move this server's data directory away and let it join again as a new \
         server"
    )]
    Damaged {
        /// Path of the file.
        path: PathBuf,
        /// The parse error.
        #[source]
        source: serde_json::Error,
    },
    /// The file cannot be written.
    #[error("cannot write member.json")]
    Write(#[from] FileError),
}

impl Record {
    /// The record of a server that creates a new cluster.
    #[must_use]
    pub fn founder(name: &str) -> Self {
        Self {
            id: FOUNDER,
            name: name.to_owned(),
            founders: vec![FOUNDER],
            revision: 0,
            members: Vec::new(),
        }
    }

    /// Reads the record from a data directory; `None` if there is none.
    ///
    /// # Errors
    /// [`RecordError`]. A server that does not know its id must not start.
    pub fn load(dir: &Path) -> Result<Option<Self>, RecordError> {
        let path = dir.join(FILE);
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(RecordError::Read { path, source }),
        };
        let read = serde_json::from_slice(&bytes);
        read.map(Some).map_err(|source| RecordError::Damaged { path, source })
    }

    /// Writes the record atomically and durably. After a failure the old file is intact.
    ///
    /// # Errors
    /// [`RecordError::Write`].
    pub fn save(&self, dir: &Path) -> Result<(), RecordError> {
        // The struct holds only strings and numbers, so serialization cannot fail.
        let bytes = serde_json::to_vec_pretty(self).unwrap_or_default();
        write_secret(&dir.join(FILE), &bytes)?;
        Ok(sync_dir(dir)?)
    }

    /// The servers, keyed by id.
    #[must_use]
    pub fn members(&self) -> Members {
        self.members.iter().map(|member| (member.id, member.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::member;
    use super::*;

    #[test]
    fn the_record_reads_back() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Record::load(dir.path()).unwrap(), None);
        let record = Record { members: vec![member(1), member(2)], ..Record::founder("a") };
        record.save(dir.path()).unwrap();
        assert_eq!(Record::load(dir.path()).unwrap(), Some(record));
    }

    #[test]
    fn a_damaged_record_stops_the_server() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        let refused = Record::load(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("join again"), "{refused}");
    }
}
