//! Checks the import rule of ARCHITECTURE.md, with the layers that its tables list.
//!
//! `tables` reads the layers, `modules` finds what each module imports, and `rule` compares them.

mod modules;
mod rule;
mod tables;
mod tokens;

use std::fs;
use std::path::Path;

use crate::modules::Crate;
use crate::tables::Table;

/// Reads a file of the repository.
fn read(path: &Path) -> Option<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    fs::read_to_string(root.join(path)).ok()
}

fn tables() -> Vec<Table> {
    tables::parse(&read(Path::new("ARCHITECTURE.md")).expect("the page exists"))
}

fn table(folder: &str) -> Table {
    let mut tables = tables().into_iter();
    tables.find(|table| table.folder == folder).expect("the folder has a table")
}

fn source(folder: &str) -> Crate {
    Crate::load(&Path::new(folder).join("src/lib.rs"), &read)
}

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn every_table_has_a_test() {
    let folders: Vec<String> = tables().into_iter().map(|table| table.folder).collect();
    assert_eq!(folders, ["engine", "raft", "server", "server/node"]);
}

#[test]
fn the_modules_of_engine_import_downwards() {
    assert_none(&rule::check_modules(&table("engine"), &source("engine")));
}

#[test]
fn the_data_types_of_engine_form_no_circle() {
    let engine = source("engine");
    assert_none(&rule::check_circles("model", &engine));
    assert_none(&rule::check_circles("log", &engine));
}

#[test]
fn the_modules_of_raft_import_downwards() {
    assert_none(&rule::check_modules(&table("raft"), &source("raft")));
}

#[test]
fn raft_has_four_layers() {
    assert_eq!(table("raft").layers, ["wiring", "operation", "replication", "base"]);
}

#[test]
fn the_crates_of_server_depend_downwards() {
    assert_none(&rule::check_crates(&table("server"), &read));
}

#[test]
fn the_modules_of_a_node_import_downwards() {
    let folder = "server/node";
    assert_none(&rule::check_modules(&table(folder), &source(folder)));
}

/// The check itself, on made-up crates.
mod examples {
    use super::*;

    const DOCUMENT: &str = "
In each of the following tables, a module imports only from the modules in its own row and below.

### `shop/`

| module | purpose |
|---|---|
| `top/` | mentions `low.rs` |
| `left.rs`, `right.rs` | neither imports the other |
| the root | `low.rs` |
";

    const ROOT: &str = "
        mod top { pub struct Top; pub mod inner { pub struct Inner; } }
        mod left {}
        mod right;
        mod low;
        pub use top::{Top as Renamed, inner::{self, *}};";

    fn files<'a>(files: &'a [(&str, &str)]) -> impl Fn(&Path) -> Option<String> + 'a {
        |path| {
            let found = files.iter().find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        }
    }

    fn check(root: &str, right: &str, low: &str) -> Vec<String> {
        let sources = [("lib.rs", root), ("right.rs", right), ("low/mod.rs", low)];
        let source = Crate::load(Path::new("lib.rs"), &files(&sources));
        rule::check_modules(&tables::parse(DOCUMENT)[0], &source)
    }

    #[test]
    fn an_upward_import_is_found_however_it_is_written() {
        for low in [
            "use crate::top::Top;",
            "use crate::{low, top::{inner::Inner}};",
            "use super::top::*;",
            "use crate::Renamed;",
            "use crate::inner;",
            "use crate::Inner;",
            "use crate::*; fn f(_: Renamed) {}",
            "use crate as root; fn f(_: root::Renamed) {}",
            "fn f<'a>(_: &'a str) -> char { drop(crate::Renamed); '\"' }",
            "macro_rules! m { () => { $crate::top::Top } }",
            "mod deep { fn f(_: super::super::Renamed) {} }",
            "#[cfg(test)] use std::fs; use crate::top::Top;",
            "struct S { #[cfg(test)] a: u8, b: crate::Renamed }",
        ] {
            let expected = ["low/mod.rs:1: `low` imports `top`, which is in a higher row"];
            assert_eq!(check(ROOT, "", low), expected, "{low}");
        }
    }

    #[test]
    fn downward_imports_comments_strings_and_tests_are_allowed() {
        let low = r##"
            /// See [`crate::top`].
            /* crate::top /* nested */ crate::top */
            const TEXTS: [&str; 2] = ["\" crate::top", r#"" crate::top"#];
            #[cfg(test)]
            mod tests { use crate::top::Top; }"##;
        assert_none(&check(ROOT, "use crate::low::TEXTS;", low));
    }

    #[test]
    fn independent_modules_of_one_row_may_not_import_each_other() {
        let expected = ["right.rs:2: `right` imports `left`, but neither may import the other"];
        assert_eq!(check(ROOT, "\nuse crate::left;", ""), expected);
    }

    #[test]
    fn the_table_lists_exactly_the_modules_that_exist() {
        let expected = [
            "ARCHITECTURE.md does not list `new` of `shop`",
            "ARCHITECTURE.md lists `left` of `shop`, which does not exist",
        ];
        assert_eq!(check(&ROOT.replace("left", "new"), "", ""), expected);
    }

    #[test]
    fn the_rows_of_a_layer_are_checked_and_a_module_must_be_in_its_listed_layer() {
        let document = "a module imports only from\n### `s/`\n| layer | module |\n|---|---|\n\
            | **high/** | `a/` |\n| | `b.rs` |\n| **low/** | `c.rs` |";
        let check = |root: &str| {
            let source = Crate::load(Path::new("lib.rs"), &files(&[("lib.rs", root)]));
            rule::check_modules(&tables::parse(document)[0], &source)
        };

        assert_none(&check("mod high { mod a { use super::b; } mod b {} } mod low { mod c {} }"));
        assert_eq!(
            check("mod high { mod a {} mod b { use super::a; } } mod low { mod c {} }"),
            ["lib.rs:1: `high::b` imports `high::a`, which is in a higher row"]
        );
        assert_eq!(
            check("mod high { mod a {} mod b {} } mod low { mod c { use crate::high::b; } }"),
            ["lib.rs:1: `low::c` imports `high::b`, which is in a higher row"]
        );
        assert_eq!(
            check("mod high { mod a {} mod b {} } mod low { mod c {} use crate::high::a; }"),
            ["lib.rs:1: a layer may only declare its modules"]
        );
        assert_eq!(
            check("mod high { mod a {} } mod low { mod b {} mod c {} }"),
            [
                "ARCHITECTURE.md does not list `low::b` of `s`",
                "ARCHITECTURE.md lists `high::b` of `s`, which does not exist",
            ]
        );
    }

    #[test]
    fn a_circle_is_found_through_re_exports() {
        let circles = |last: &str| {
            let root = format!(
                "pub use model::{{a, b::B}};
                 mod model {{
                     pub use self::c::C;
                     pub mod a {{ use crate::B; }}
                     pub mod b {{ pub struct B(super::C); }}
                     pub mod c {{ pub struct C; {last} }}
                 }}"
            );
            let source = Crate::load(Path::new("lib.rs"), &files(&[("lib.rs", &root)]));
            rule::check_circles("model", &source)
        };
        assert_none(&circles(""));
        let expected = [
            "lib.rs:4: `a` imports `b`, which leads back to it",
            "lib.rs:5: `b` imports `c`, which leads back to it",
            "lib.rs:6: `c` imports `a`, which leads back to it",
        ];
        assert_eq!(circles("use crate::a;"), expected);
    }

    #[test]
    fn an_upward_dependency_and_an_unlisted_crate_are_found() {
        let document =
            "a module imports only from\n### `s/`\n| crate |\n|---|\n| `s/a` |\n| `s/b` |";
        let workspace = r#"
            members = [
                "s/a",
                "s/b",
                "s/c",
            ]
            the-a = { path = "s/a" }"#;
        let manifests = [
            ("Cargo.toml", workspace),
            ("s/a/Cargo.toml", ""),
            ("s/b/Cargo.toml", "[dependencies]\nthe-a.workspace = true"),
        ];
        let expected = [
            "ARCHITECTURE.md does not list `s/c` of `s`",
            "s/b/Cargo.toml: `s/b` imports `s/a`, which is in a higher row",
        ];
        let table = &tables::parse(document)[0];
        assert_eq!(rule::check_crates(table, &files(&manifests)), expected);
    }
}
