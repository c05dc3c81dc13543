//! The demo's directory, with the nodes' data and logs.
//!
//! Invariant: existing data is reused only with the same node count and ports. Another count would
//! move nodes between data centres, or leave nodes out. With other ports, the nodes would not find
//! each other.

use std::path::{Path, PathBuf};

use qiang_programs::program::Failure;

/// The file that records the demo's node count and base port.
const LAYOUT_FILE: &str = "demo-nodes";

/// The contents of the layout file.
struct DemoLayout {
    nodes: u16,
    /// `None` in data written by older versions.
    base_port: Option<u16>,
}

pub(super) struct DemoDir {
    path: PathBuf,
    /// Removed when dropped.
    temporary: Option<tempfile::TempDir>,
}

impl DemoDir {
    /// Opens the given directory, or creates a temporary one.
    pub(super) fn open(given: Option<&Path>, nodes: u16, base_port: u16) -> Result<Self, Failure> {
        let cannot =
            |error| Failure::Server(format!("cannot create the demo's data directory: {error}"));
        let Some(path) = given else {
            let temporary = tempfile::TempDir::with_prefix("qiang-demo-").map_err(cannot)?;
            return Ok(Self { path: temporary.path().to_owned(), temporary: Some(temporary) });
        };

        std::fs::create_dir_all(path).map_err(cannot)?;
        let home = Self { path: std::path::absolute(path).map_err(cannot)?, temporary: None };

        match home.stored_layout()? {
            Some(DemoLayout { nodes: layout, .. }) if layout != nodes => {
                Err(Failure::Usage(format!(
                    "{} holds a demo of {layout} nodes: start it with --nodes {layout}, or name another directory",
                    home.path.display()
                )))
            }

            Some(DemoLayout { base_port: Some(layout), .. }) if layout != base_port => {
                Err(Failure::Usage(format!(
                    "{} holds a demo with base port {layout}: start it with --base-port {layout}, or name another directory",
                    home.path.display()
                )))
            }

            _ => {
                // Write the layout before any node starts, so that a demo interrupted during
                // formation resumes on the next start.
                std::fs::write(home.path.join(LAYOUT_FILE), format!("{nodes} {base_port}\n"))
                    .map_err(cannot)?;
                Ok(home)
            }
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    pub(super) fn data_dir(&self, node: u64) -> PathBuf {
        self.path.join(format!("node-{node}"))
    }

    /// A node's log file. It is outside the data directory, which belongs to the store.
    pub(super) fn log(&self, node: u64) -> PathBuf {
        self.path.join(format!("node-{node}.log"))
    }

    /// The layout of the existing data, if there is any.
    fn stored_layout(&self) -> Result<Option<DemoLayout>, Failure> {
        if !self.data_dir(1).exists() {
            return Ok(None);
        }

        let file = self.path.join(LAYOUT_FILE);
        let text = match std::fs::read_to_string(&file) {
            Ok(text) => text,
            // Older versions ran one-node demos and wrote no layout file.
            Err(_) if !self.data_dir(2).exists() => "1".to_owned(),
            Err(_) => return Ok(None),
        };

        let mut numbers = text.split_whitespace().map(str::parse);
        let Some(Ok(nodes)) = numbers.next() else {
            return Err(Failure::Server(format!(
                "{} does not contain the number of nodes of the demo: remove the directory, or name another",
                file.display()
            )));
        };
        let base_port = numbers.next().and_then(Result::ok);
        Ok(Some(DemoLayout { nodes, base_port }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_data_requires_the_same_node_count_and_ports() {
        let folder = tempfile::tempdir().unwrap();
        let open_at = |nodes, port| DemoDir::open(Some(folder.path()), nodes, port);
        let open = |nodes| open_at(nodes, 7400);
        // No node has data yet, so the count may still change.
        assert!(open(2).is_ok());
        assert!(open(4).is_ok());
        std::fs::create_dir(folder.path().join("node-1")).unwrap();
        assert!(open(4).is_ok());
        let refused = open(2).err().expect("a refusal");
        assert_eq!(refused.exit_code(), 2);
        assert!(refused.to_string().contains("--nodes 4"), "{refused}");
        let refused = open_at(4, 7500).err().expect("a refusal");
        assert!(refused.to_string().contains("--base-port 7400"), "{refused}");
        std::fs::write(folder.path().join(LAYOUT_FILE), "many").unwrap();
        assert_eq!(open(4).err().expect("a refusal").exit_code(), 5);
    }

    #[test]
    fn data_without_a_layout_file_has_one_node() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("node-1")).unwrap();
        let open = |nodes| DemoDir::open(Some(folder.path()), nodes, 7400);
        assert!(open(1).is_ok());
        assert_eq!(open(4).err().expect("a refusal").exit_code(), 2);
    }
}
