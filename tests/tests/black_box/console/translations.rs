//! The console's translations: every language has every key, and every key is used.

use super::files::files;
use qiang_tests::{Browser, Node};
use std::collections::{BTreeMap, BTreeSet};

const ENGLISH: &str = "/console/texts/en.js";
const CHINESE: &str = "/console/texts/zh.js";
const FIELDS: &str = "/console/texts/fields.js";

#[test]
fn both_languages_have_the_same_keys_and_placeholders() {
    let node = Node::start();
    let files = [ENGLISH, CHINESE].map(|path| node.get(path).text);
    let (english, chinese) = (texts(&files[0]), texts(&files[1]));
    assert!(english.len() > 100, "{english:?}");
    for key in english.keys().chain(chinese.keys()) {
        let [english, chinese] =
            [&english, &chinese].map(|all| all.get(key).map(|text| placeholders(text)));
        assert_eq!(english, chinese, "{key}");
    }
}

#[test]
fn the_translation_keys_are_exactly_those_that_the_scripts_use() {
    let mut files = files(&Node::start());
    let english = files.remove(ENGLISH).expect("it is imported").text;
    files.remove(CHINESE);
    let fields = files.remove(FIELDS).expect("it is imported").text;
    let texts = texts(&english);
    let scripts: String = files.into_values().map(|file| file.text).collect();
    for (at, call) in scripts.match_indices("t(\"") {
        let is_other_function = scripts[..at].ends_with(char::is_alphabetic);
        let key = scripts[at + call.len()..].split('"').next().unwrap_or_default();
        assert!(
            is_other_function || texts.contains_key(key) || fields.contains(&format!("\"{key}\":")),
            "{key} is missing"
        );
    }
    for key in texts.keys() {
        let (topic, name) = key.split_once('.').expect("a key has two parts");
        // A script uses the complete key, or interpolates one of its two parts.
        let usages = [format!("\"{key}\""), format!("`{topic}.${{"), format!("}}.{name}`")];
        assert!(usages.iter().any(|usage| scripts.contains(usage)), "{key} is not used");
    }
}

#[test]
fn an_action_has_the_name_of_its_command() {
    let node = Node::start();
    let english = node.get(ENGLISH).text;
    let texts = texts(&english);
    for (group, commands) in [
        ("promo", "create stop resume call-off delete discard"),
        ("order", "confirm cancel refund"),
    ] {
        let help = node.cli(&[group, "--help"]);
        for command in commands.split(' ') {
            assert!(help.ok().contains(&format!("  {command} ")), "{help}");
            let label = texts[format!("{}.button", command.replace('-', "_")).as_str()];
            let name = command.replace('-', " ");
            assert!(label.to_lowercase().starts_with(&name), "{label}");
        }
    }
}

#[test]
fn a_warning_about_several_sales_is_translated() {
    let Some(page) = Browser::with_language("zh-CN") else {
        return;
    };
    let node = Node::start();
    for id in ["milk", "tea"] {
        node.promotion(id).starts_in_ms(3_600_000).create();
    }

    page.open(&node, "cluster").sees("milk, tea 没有每人限购").does_not_see("each of");
}

/// Parses the `"key": "text"` pairs of a translation file.
fn texts(file: &str) -> BTreeMap<&str, &str> {
    let (_, object) = file.split_once("export const").expect("one object");
    let quoted: Vec<_> = object.split('"').skip(1).step_by(2).collect();
    quoted.chunks(2).map(|pair| (pair[0], pair[1])).collect()
}

/// The placeholder names in `{name}` and `{name|one|many}`.
fn placeholders(text: &str) -> BTreeSet<&str> {
    let placeholders = text.split('{').skip(1);
    placeholders.filter_map(|gap| gap.split(['|', '}']).next()).collect()
}
