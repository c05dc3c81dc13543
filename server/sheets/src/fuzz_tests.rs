//! The fuzz target `sheet`: no file of promotions may cause a panic, whatever its cells hold.

use std::collections::HashMap;
use std::io::{Cursor, Write};

use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use crate::cell::time::zone;
use crate::file::FileBounds;
use crate::plan::Planned;
use crate::{Content, Mapping, SheetError, SheetOptions, read};

/// The default options of an import in this time zone, on a fixed date.
pub(crate) fn options_in(time_zone: &str) -> SheetOptions {
    SheetOptions {
        time_zone: Some(zone(time_zone).expect("a known zone")),
        currency: None,
        sheet: None,
        mapping: Mapping::default(),
        saved: Mapping::default(),
        accept_suggestions: false,
        strict: false,
        update: false,
        now: "2127-06-01T04:00:00Z".parse().expect("a time"),
        existing: HashMap::new(),
        planned: Planned::new(),
        channels: Some(Vec::new()),
        bounds: FileBounds { rows: 100_000, bytes: 64 << 20 },
    }
}

/// Starts an input that has the names and contents of a workbook's parts, separated by zero bytes.
/// The fuzzer could change no XML inside an archive, because of its compression and checksums.
pub(crate) const PARTS: &str = "parts\0";

fn archive_of(parts: &[u8]) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    let mut fields = parts.split(|byte| *byte == 0);
    while let Some((name, content)) = fields.next().zip(fields.next()) {
        // This fails if the name is repeated.
        if archive.start_file(String::from_utf8_lossy(name), options).is_ok() {
            archive.write_all(content).expect("it is in memory");
        }
    }
    archive.finish().expect("it is in memory").into_inner()
}

/// Splits off the mapping, if the input starts with one as JSON.
fn split_mapping(input: &[u8]) -> (Mapping, &[u8]) {
    let mut values = serde_json::Deserializer::from_slice(input).into_iter();
    match values.next() {
        Some(Ok(mapping)) => (mapping, &input[values.byte_offset()..]),
        _ => (Mapping::default(), input),
    }
}

/// Returns how many promotions the input has. The file's length selects the options.
pub fn check_sheet(input: &[u8]) -> usize {
    let (mapping, input) = split_mapping(input);
    let archive = input.strip_prefix(PARTS.as_bytes()).map(archive_of);
    let file = archive.as_deref().unwrap_or(input);
    let mut options = options_in(["Asia/Shanghai", "Europe/Berlin"][input.len() % 2]);
    options.accept_suggestions = input.len().is_multiple_of(3);
    options.currency = (!input.len().is_multiple_of(5)).then(|| "EUR".to_owned());
    options.update = input.len().is_multiple_of(7);
    options.strict = input.len().is_multiple_of(11);
    options.time_zone.take_if(|_| input.len().is_multiple_of(13));
    options.mapping = mapping;
    let mut content = read(file, &options);
    if let Err(SheetError::SeveralSheets(names)) = &content {
        options.sheet = names.first().cloned();
        content = read(file, &options);
    }
    match content {
        Ok(Content::Sheet(sheet)) => {
            serde_json::to_vec(&sheet).expect("the preview is JSON");
            sheet.rows.iter().flat_map(|row| &row.promotion).count()
        }
        Ok(Content::Lines(_)) => 0,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            0
        }
    }
}

#[test]
fn the_sample_workbook_has_promotions() {
    let workbook = include_bytes!("../../../tests/data/sale.xlsx");
    qiang_testkit::keep_for_fuzzer("sheet", workbook);
    assert!(check_sheet(workbook) > 0);
}
