//! The invariant of a primary data centre, checked on the disks when a grab is acknowledged: every
//! grab that is acknowledged while both sites are required is on a disk in each.
//!
//! The check asks no node. Both sites count as required unless a majority of the voters have synced
//! a switch to one site that applies to the grab.

use std::fs;
use std::path::{Path, PathBuf};

use qiang_engine::sites::{SiteMode, SiteSwitch};
use qiang_storage::{GroupId, SimulatedDisk};

use crate::sim::{MACHINES, Sim};

const SALES_GROUP: GroupId = GroupId(0);

/// The bytes before the payload of a stored entry.
const ENTRY_HEAD_BYTES: usize = 18;

/// A majority of the three voters.
const QUORUM: usize = 2;

/// The disks of all machines.
pub struct Disks(Vec<Disk>);

struct Disk {
    dc: &'static str,
    log: SimulatedDisk,
    dir: PathBuf,
}

impl Disks {
    pub fn of(sim: &Sim) -> Self {
        let disk = |(id, dc)| {
            let (log, dir) = sim.storage_of(id).expect("no machine is starting");
            Disk { dc, log, dir }
        };
        Disks(MACHINES.map(disk).into())
    }

    /// Checks an order that was acknowledged just now. Returns whether it is in the logs of both
    /// sites.
    pub fn check(&self, order: &str) -> Result<bool, String> {
        let order_id = order.as_bytes();
        let disks_in = |dc: &'static str| self.0.iter().filter(move |disk| disk.dc == dc);
        let lacks = |dc: &&'static str| !disks_in(dc).any(|disk| disk.has_in_log(order_id));
        let lacking: Vec<&'static str> = ["a", "b"].into_iter().filter(lacks).collect();
        let is_covered = |dc: &&'static str| {
            let excusing = self.0.iter().filter(|disk| disk.excuses(order_id, dc));
            excusing.count() >= QUORUM || disks_in(dc).any(|disk| has_in_files(&disk.dir, order_id))
        };
        let Some(lacking) = lacking.iter().find(|dc| !is_covered(dc)) else {
            return Ok(lacking.is_empty());
        };
        Err(format!(
            "{order} was acknowledged while both sites were required, but is on no disk in {lacking}"
        ))
    }
}

impl Disk {
    fn has_in_log(&self, order_id: &[u8]) -> bool {
        let entries = self.log.synced_entries(SALES_GROUP);
        let mut newest_first = entries.iter().rev();
        newest_first.any(|(_, entry)| contains(entry, order_id))
    }

    /// Whether the log has a switch that does without the site `dc`, either after the order's entry
    /// or as the last switch before it. A gap before the entry may hide that switch, so it counts.
    fn excuses(&self, order_id: &[u8], dc: &str) -> bool {
        let mut has_order = false;
        let mut later_index = None;
        for (index, entry) in self.log.synced_entries(SALES_GROUP).iter().rev() {
            if later_index.is_some_and(|later| later != index + 1) {
                return has_order;
            }
            later_index = Some(*index);
            has_order |= contains(entry, order_id);
            let Ok(Some(switch)) = SiteSwitch::decode(&entry[ENTRY_HEAD_BYTES..]) else {
                continue;
            };
            match switch.mode {
                SiteMode::Alone(lone) if lone.dc != dc => return self.has_in_log(order_id),
                _ if has_order => return false,
                _ => {}
            }
        }
        has_order && later_index > Some(1)
    }
}

/// Whether a snapshot has the order. A node that has caught up from one lacks the earlier entries.
fn has_in_files(path: &Path, order_id: &[u8]) -> bool {
    if let Ok(files) = fs::read_dir(path) {
        let mut paths = files.flatten().map(|file| file.path());
        return paths.any(|path| has_in_files(&path, order_id));
    }
    let is_snapshot = path.iter().any(|part| part == "snapshots");
    is_snapshot && fs::read(path).is_ok_and(|bytes| contains(&bytes, order_id))
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}
