//! The console translates the findings by their English text, so it must know each sentence.

use std::fs;
use std::path::Path;

/// The string literals of a source file, with `{}` for each placeholder.
fn templates(source: &str) -> Vec<String> {
    let lines = source.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    let code: String = lines.map(|line| line.trim_end_matches('\\')).collect();
    let template = |literal: &str| {
        let texts: Vec<&str> = literal.split(['{', '}']).step_by(2).collect();
        texts.join("{}")
    };
    code.split('"').skip(1).step_by(2).map(template).collect()
}

#[test]
fn the_console_translates_every_finding() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let catalogue = fs::read_to_string(root.join("../console/texts/findings.js")).unwrap();
    let files = fs::read_dir(root.join("src/http/routes/cluster/checks")).unwrap();
    let paths = files.map(|file| file.unwrap().path());
    let sources = paths.filter(|path| !path.to_string_lossy().ends_with("tests.rs"));
    let all: Vec<String> =
        sources.flat_map(|path| templates(&fs::read_to_string(path).unwrap())).collect();
    assert!(all.iter().any(|own| own == "node {} is drained"));
    let is_missing = |sentence: &&str| {
        let words = sentence.split(' ').filter(|word| word.contains(char::is_alphabetic));
        let is_command = sentence.starts_with("Run `") && sentence.ends_with('`');
        words.count() > 1 && !is_command && !catalogue.contains(sentence.trim_end_matches("{}"))
    };
    let missing: Vec<&str> =
        all.iter().flat_map(|own| own.split(". ")).filter(is_missing).collect();
    assert!(missing.is_empty(), "add to findings.js: {missing:#?}");
}
