//! Every reference to the documentation resolves.
//!
//! This covers relative links and anchors in Markdown files, and paths of pages in any text file,
//! such as a comment or an error message. Links to other sites are not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Directories with build output or third-party files.
const SKIPPED_DIRECTORIES: [&str; 2] = ["target", "node_modules"];

fn root() -> &'static Path {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("tests/ is in the root")
}

/// Every UTF-8 file of the repository, outside hidden and skipped directories.
fn text_files() -> BTreeMap<PathBuf, String> {
    let mut files = BTreeMap::new();
    let mut directories = vec![root().to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("a readable directory") {
            let entry = entry.expect("a directory entry");
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type().expect("a file type").is_dir() {
                if !name.starts_with('.') && !SKIPPED_DIRECTORIES.contains(&name.as_str()) {
                    directories.push(entry.path());
                }
            } else if let Ok(text) = fs::read_to_string(entry.path()) {
                files.insert(entry.path(), text);
            }
        }
    }
    files
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// The lines outside fenced code blocks.
fn prose(markdown: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    markdown.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// The targets of all inline links and images, except those on other sites.
fn relative_links(markdown: &str) -> Vec<&str> {
    prose(markdown)
        .flat_map(|line| line.split("](").skip(1))
        .filter_map(|rest| rest.split_once(')').map(|(target, _)| target))
        .filter(|target| !target.contains(':'))
        .collect()
}

/// The anchors that GitHub generates for the headings of a page.
fn anchors(markdown: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(markdown).filter(|line| line.starts_with('#')) {
        let title = heading.trim_start_matches('#').trim().to_lowercase();
        let slug = title
            .replace(' ', "-")
            .replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "");
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// Whether `link`, written in `page`, leads to an existing file and heading.
fn resolves(page: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => page.to_owned(),
        _ => page.with_file_name(path),
    };
    if anchor.is_empty() || !is_markdown(&target) {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|text| anchors(&text).contains(anchor))
}

/// The paths of pages under `docs/` that a text mentions, each with its anchor if it has one.
fn mentioned_pages(text: &str) -> Vec<&str> {
    text.split(|c: char| !c.is_alphanumeric() && !"/._-#:".contains(c))
        .filter(|word| !word.contains("://"))
        .filter_map(|word| word.find("docs/").map(|start| &word[start..]))
        // A heading can be Chinese. After a file's name, Chinese is the next word.
        .filter_map(|path| path.split(|c: char| !c.is_ascii() && !path.contains('#')).next())
        .map(|path| path.trim_end_matches(['.', ':']))
        .filter(|path| is_markdown(Path::new(path)) || path.contains(".md#"))
        .collect()
}

#[track_caller]
fn assert_none_broken(checked: usize, broken: &[String]) {
    assert!(checked > 0, "found nothing to check");
    assert!(broken.is_empty(), "broken:\n{}", broken.join("\n"));
}

#[test]
fn every_relative_link_leads_to_a_file_and_a_heading() {
    let (mut checked, mut broken) = (0, Vec::new());
    for (page, text) in text_files().iter().filter(|(path, _)| is_markdown(path)) {
        for link in relative_links(text) {
            checked += 1;
            if !resolves(page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert_none_broken(checked, &broken);
}

#[test]
fn every_page_that_a_source_file_mentions_exists() {
    let readme = root().join("README.md");
    let (mut checked, mut broken) = (0, Vec::new());
    for (file, text) in &text_files() {
        for path in mentioned_pages(text) {
            checked += 1;
            if !resolves(&readme, path) {
                broken.push(format!("{}: {path}", file.display()));
            }
        }
    }
    assert_none_broken(checked, &broken);
}

#[test]
fn the_index_lists_every_page() {
    let docs = root().join("docs");
    let index = docs.join("README.md");
    let files = text_files();
    let links = relative_links(&files[&index]);
    let pages =
        files.keys().filter(|path| path.starts_with(&docs) && is_markdown(path) && **path != index);
    // A link to a directory covers the pages in it.
    let unlisted: Vec<_> =
        pages.filter(|page| !links.iter().any(|link| page.starts_with(docs.join(link)))).collect();
    assert!(unlisted.is_empty(), "not in the index: {unlisted:?}");
}

#[test]
fn a_missing_file_or_heading_is_detected() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let page = directory.path().join("page.md");
    let text = "# 1. Stop, `re_sume`\n## Twice\n## Twice\n```sh\n# comment [a](b)\n```\n\
        [a](#1-stop-re_sume) [b](page.md#twice-1) [c](#comment-ab) [d](gone.md) [e](https://x.example)";
    fs::write(&page, text).expect("a page");
    let mut links = relative_links(text);
    assert_eq!(links.len(), 4);
    links.retain(|link| !resolves(&page, link));
    assert_eq!(links, ["#comment-ab", "gone.md"]);
    assert_eq!(
        mentioned_pages(
            "See ../docs/comparison.md. Or `docs/comparison.md#when-your-database-is-enough`, not docs/node.toml"
        ),
        ["docs/comparison.md", "docs/comparison.md#when-your-database-is-enough"]
    );
}
