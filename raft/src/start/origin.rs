//! The file `restored-from`, which marks a data directory as restored or rebuilt. It holds the id
//! of the source cluster as one line of text. The line is empty if the id is unknown.
//!
//! Invariant: the file is durable before the directory can be started.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

const ORIGIN_FILE: &str = "restored-from";

/// The cluster whose stock a restored node has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Origin {
    /// Empty after a rebuild from SQL tables, which do not record it.
    pub cluster_id: String,
}

impl Origin {
    /// The origin of the data in `dir`. `None` if it was not restored.
    pub fn read(dir: &Path) -> io::Result<Option<Self>> {
        let cluster_id = read_line(&dir.join(ORIGIN_FILE))?;
        Ok(cluster_id.map(|cluster_id| Origin { cluster_id }))
    }

    pub fn write(&self, dir: &Path) -> io::Result<()> {
        write_line(dir, ORIGIN_FILE, &self.cluster_id)
    }

    /// Whether the other cluster with this id may be the source.
    pub fn may_be(&self, cluster_id: &str) -> bool {
        self.cluster_id.is_empty() || self.cluster_id == cluster_id
    }
}

/// Reads a file of one line. `None` if there is no such file.
pub(super) fn read_line(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(line) => Ok(Some(String::from_utf8_lossy(&line).trim().to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Durably writes a file of one line.
pub(super) fn write_line(dir: &Path, name: &str, line: &str) -> io::Result<()> {
    let mut file = File::create(dir.join(name))?;
    writeln!(file, "{line}")?;
    file.sync_all()?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_source_may_be_any_cluster() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Origin::read(dir.path()).unwrap(), None);
        for (line, may_be) in [("00ab\n", [true, false]), ("\n", [true, true])] {
            fs::write(dir.path().join("restored-from"), line).unwrap();
            let origin = Origin::read(dir.path()).unwrap().unwrap();
            assert_eq!(["00ab", "00cd"].map(|id| origin.may_be(id)), may_be);
        }
    }
}
