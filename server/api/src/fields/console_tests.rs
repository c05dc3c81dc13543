//! Generates the console's copy of the table, and fails if the committed file is outdated.

use serde_json::{Map, Value, json};

use super::{Field, Form};

const COMMAND: &str = "QIANG_REGENERATE=1 cargo test -p qiang-api fields";

fn entry(field: Field) -> Value {
    let spec = field.spec();
    let input = match spec.form {
        Form::Limit(_) | Form::Count(..) | Form::Code(..) => "number",
        Form::Duration(_) => "duration",
        Form::KeyLimits => "key_limits",
        Form::YesOrNo => "checkbox",
        _ => "other",
    };
    let mut entry = json!({"name": spec.name, "path": spec.path, "input": input});
    entry["hasUnit"] = field.measure().is_some().into();
    if let Some(range) = spec.form.range() {
        entry["min"] = json!(range.start());
        entry["max"] = json!(range.end());
    }
    entry
}

fn texts(language: usize) -> Value {
    let mut texts = Map::new();
    for spec in Field::ALL.iter().map(|field| field.spec()) {
        texts.insert(format!("field.{}", spec.name), spec.labels[language].into());
        if let Some(hints) = spec.hints {
            texts.insert(format!("field_hint.{}", spec.name), hints[language].into());
        }
    }
    texts.into()
}

fn script() -> String {
    let entries = Field::ALL.iter().map(|field| format!("  {},\n", entry(*field)));
    let entries = entries.collect::<Vec<_>>().concat();
    let texts = json!({"en": texts(0), "zh": texts(1)});
    format!(
        "// @generated from server/api/src/fields/table.rs. Regenerate it with `{COMMAND}`.\n\
         // biome-ignore-all format: this file is generated\n\n\
         /** @type {{PromotionField[]}} */\n\
         export const FIELDS = [\n{entries}];\n\n\
         export const FIELD_TEXTS = {texts:#};\n"
    )
}

#[test]
fn the_console_has_the_current_table() {
    qiang_testkit::assert_generated("server/console/texts/fields.js", &script());
}
