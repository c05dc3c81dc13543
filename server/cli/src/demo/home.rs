//! The demo's directory, with the nodes' data and logs.
//!
//! Invariant: existing data is reused only with the same layout and ports. Another layout would
//! move nodes between data centres, or leave nodes out. With other ports, the nodes would not find
//! each other.

use std::path::{Path, PathBuf};

use qiang_consumers::program::Failure;

use super::layout::Layout;

/// The file that records the demo's node count, its base port, and whether it has three zones.
const LAYOUT_FILE: &str = "demo-nodes";

/// The last word of that file, if the demo has three zones.
const THREE_ZONES: &str = "three-zones";

/// The contents of the layout file.
struct StoredLayout {
    layout: Layout,
    /// `None` in data written by older versions.
    base_port: Option<u16>,
}

impl StoredLayout {
    /// Why a demo with this layout and port cannot reuse the data, and which flags can.
    fn difference_from(&self, layout: Layout, base_port: u16) -> Option<String> {
        if self.layout != layout {
            let nodes = self.layout.nodes;
            let zones = match (self.layout.has_three_zones, layout.has_three_zones) {
                (true, _) => " --three-zones",
                (false, true) => " and without --three-zones",
                (false, false) => "",
            };
            return Some(format!(
                "holds a demo of {nodes} nodes: start it with --nodes {nodes}{zones}"
            ));
        }

        let port = self.base_port.filter(|port| *port != base_port)?;
        Some(format!("holds a demo with base port {port}: start it with --base-port {port}"))
    }
}

pub(super) struct DemoDir {
    path: PathBuf,
    /// Removed when dropped.
    temporary: Option<tempfile::TempDir>,
}

impl DemoDir {
    /// Opens the given directory, or creates a temporary one.
    pub(super) fn open(
        given: Option<&Path>,
        layout: Layout,
        base_port: u16,
    ) -> Result<Self, Failure> {
        let cannot =
            |error| Failure::Server(format!("cannot create the demo's data directory: {error}"));
        let Some(path) = given else {
            let temporary = tempfile::TempDir::with_prefix("qiang-demo-").map_err(cannot)?;
            return Ok(Self { path: temporary.path().to_owned(), temporary: Some(temporary) });
        };

        std::fs::create_dir_all(path).map_err(cannot)?;
        let home = Self { path: std::path::absolute(path).map_err(cannot)?, temporary: None };

        if let Some(stored) = home.stored_layout()?
            && let Some(difference) = stored.difference_from(layout, base_port)
        {
            let path = home.path.display();
            return Err(Failure::Usage(format!("{path} {difference}, or name another directory")));
        }

        // Write the layout before any node starts, so that a demo interrupted during formation
        // resumes on the next start.
        let mut words = vec![layout.nodes.to_string(), base_port.to_string()];
        if layout.has_three_zones {
            words.push(THREE_ZONES.to_owned());
        }
        std::fs::write(home.path.join(LAYOUT_FILE), words.join(" ") + "\n").map_err(cannot)?;
        Ok(home)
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
    fn stored_layout(&self) -> Result<Option<StoredLayout>, Failure> {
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
        let has_three_zones = text.split_whitespace().any(|word| word == THREE_ZONES);
        Ok(Some(StoredLayout { layout: Layout { nodes, has_three_zones }, base_port }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_dcs(nodes: u16) -> Layout {
        Layout { nodes, has_three_zones: false }
    }

    #[test]
    fn existing_data_requires_the_same_node_count_and_ports() {
        let folder = tempfile::tempdir().unwrap();
        let open_at = |nodes, port| DemoDir::open(Some(folder.path()), two_dcs(nodes), port);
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
    fn existing_data_requires_the_same_zones() {
        for (has_three_zones, remedy) in
            [(true, "--nodes 3 --three-zones"), (false, "--nodes 3 and without --three-zones")]
        {
            let folder = tempfile::tempdir().unwrap();
            let open = |has_three_zones| {
                DemoDir::open(Some(folder.path()), Layout { nodes: 3, has_three_zones }, 7400)
            };
            assert!(open(has_three_zones).is_ok());
            std::fs::create_dir(folder.path().join("node-1")).unwrap();

            let refused = open(!has_three_zones).err().expect("a refusal");
            assert!(refused.to_string().contains(remedy), "{refused}");
            assert!(open(has_three_zones).is_ok());
        }
    }

    #[test]
    fn data_without_a_layout_file_has_one_node() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("node-1")).unwrap();
        let open = |nodes| DemoDir::open(Some(folder.path()), two_dcs(nodes), 7400);
        assert!(open(1).is_ok());
        assert_eq!(open(4).err().expect("a refusal").exit_code(), 2);
    }
}
