//! A copy has its own seeds for pending draws, and a replacement has the original's.

use std::fs;

use qiang_tests::Node;
use serde_json::{Value, json};

use super::{Archive, text};

const LATER: &str = "2099-01-01T00:00:00Z";

/// The promotions whose draws are pending at the restore.
const PENDING: [&str; 2] = ["moved", "planned"];

/// A node with a finished draw, and with the [`PENDING`] ones. Each has 20 entries for 10 units.
fn shop() -> Node {
    let node = Node::start();
    node.promotion("pool").create();
    let draw = |id| node.promotion(id).quantity(10).waiting_list(20).draw_in_ms(3_600_000);
    draw("finished").create();
    draw("moved").pools(&["pool"]).create().patch(&json!({"draw": {"at": LATER}})).expect(200);

    let sheet = node.scratch("draws.csv");
    let rows = format!("promotion_id,quantity,waiting_list,draw_at\nplanned,10,20,{LATER}\n");
    fs::write(&sheet, rows).expect("a file");
    let sheet = sheet.to_str().expect("UTF-8");
    node.cli(&["promo", "import", sheet, "--plan", "draws", "--time-zone", "UTC", "--yes"]).ok();

    for id in PENDING.into_iter().chain(["finished"]) {
        for number in 0..20 {
            node.grab(&format!("{id}-{number}"), "ann").of(id, 1).waits();
        }
    }
    node.promotion_by_id("finished").draw_now();
    node
}

fn draw_of(node: &Node, id: &str) -> Value {
    node.promotion_by_id(id).view()["draw"].clone()
}

/// Saves a backup, and returns its path.
fn back_up(node: &Node) -> String {
    let path = node.scratch("backup.qiang").display().to_string();
    node.cli(&["backup", &path]).ok();
    path
}

/// Restores `source` with `flag`, once from an archive and once from a backup file.
fn restored_twice(source: &Node, archive: &Archive, flag: &str) -> [Node; 2] {
    archive.wait_for(source);
    let flags: &[&str] = if flag == "--copy" { &["--copy"] } else { &[] };

    let dir = archive.home.path().join("from-file").display().to_string();
    source.cli(&["restore", &back_up(source), "--data-dir", &dir, flag]).ok();
    [archive.restored("from-archive", flags), archive.node_on("from-file")]
}

#[test]
fn a_copy_neither_reveals_nor_stores_the_seed_of_a_pending_draw() {
    let source = shop();
    let archive = Archive::of(&source, &[]);
    let copies = restored_twice(&source, &archive, "--copy");

    let original_backup = fs::read(source.scratch("backup.qiang")).expect("the backup");
    let seeds = PENDING.map(|id| source.promotion_by_id(id).draw_now());
    let has_seed = |backup: &[u8], seed: &str| {
        let byte = |at: usize| u8::from_str_radix(&seed[2 * at..][..2], 16).expect("hexadecimal");
        let seed: [u8; 32] = std::array::from_fn(byte);
        backup.windows(seed.len()).any(|window| window == seed)
    };
    assert!(seeds.iter().all(|seed| has_seed(&original_backup, seed)));

    for copy in &copies {
        assert_eq!(draw_of(copy, "finished"), draw_of(&source, "finished"));
        let backup = fs::read(back_up(copy)).expect("the backup");

        for (id, seed) in PENDING.into_iter().zip(&seeds) {
            assert_eq!(copy.promotion_by_id(id).number("waiting"), 20);
            let commitment = text(&draw_of(copy, id)["commitment"]);
            assert_ne!(commitment, draw_of(&source, id)["commitment"]);
            assert_ne!(copy.promotion_by_id(id).draw_now(), *seed);
            assert!(!has_seed(&backup, seed), "the copy stores the seed of {id}");
        }
        copy.cli(&["flows", "verify"]).ok();
    }
}

#[test]
fn a_replacement_keeps_the_commitment_of_a_pending_draw() {
    let source = shop();
    let archive = Archive::of(&source, &[]);

    for replacement in restored_twice(&source, &archive, "--replace") {
        for id in PENDING.into_iter().chain(["finished"]) {
            assert_eq!(draw_of(&replacement, id), draw_of(&source, id), "{id}");
        }
    }
}
