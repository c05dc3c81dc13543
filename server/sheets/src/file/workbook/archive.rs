//! Unpacks the zip archive of a workbook within the size limit, and walks its XML parts.

use std::io::{Cursor, Read};

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use zip::ZipArchive;

use super::{Result, SheetError, damaged};
use crate::cell::is_one_of;

/// Parts that identify other zip-based file types.
const OTHER_KINDS: [(&str, &str); 4] = [
    ("content.xml", "an OpenDocument file (.ods)"),
    ("xl/workbook.bin", "a binary Excel workbook (.xlsb)"),
    ("word/document.xml", "a Word document"),
    ("Index/Document.iwa", "a Numbers document"),
];

/// The elements that are visited together with their content: a cell, a shared string, a font and
/// a comment.
const RECORDS: &str = "c|si|font|comment";

/// Far more levels of XML than a workbook has.
const DEPTH_MAX: usize = 64;

/// The unpacked parts of a workbook, with their paths in lower case.
pub(super) struct Archive(Vec<(String, Vec<u8>)>);

/// An XML element. Only the [`RECORDS`] have content.
pub(super) struct Element<'a> {
    tag: BytesStart<'a>,
    /// Its text or value, without formulas and phonetic hints.
    pub(super) content: String,
    pub(super) is_struck: bool,
    pub(super) has_formula: bool,
}

impl Archive {
    /// Unpacks every part. It also counts the actual bytes, because declared sizes may be false.
    pub(super) fn unpack(bytes: &[u8], bytes_max: usize) -> Result<Self> {
        let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(damaged)?;
        let has = |name| archive.index_for_name(name).is_some();
        if let Some((_, kind)) = OTHER_KINDS.iter().find(|(name, _)| has(name)) {
            return Err(SheetError::OtherKind(kind));
        }

        let size = format!("more than {} MiB unpacked", bytes_max >> 20);
        let mut declared_bytes = 0_u64;
        for index in 0..archive.len() {
            let part = archive.by_index_raw(index).map_err(damaged)?;
            declared_bytes = declared_bytes.saturating_add(part.size());
        }
        if declared_bytes > bytes_max as u64 {
            return Err(SheetError::TooLarge(size));
        }

        let mut parts = Vec::new();
        let mut bytes_left = bytes_max;
        for index in 0..archive.len() {
            let part = archive.by_index(index).map_err(damaged)?;
            let name = part.name().map_err(damaged)?.to_lowercase();

            let mut part = part.take(bytes_left as u64 + 1);
            let mut content = Vec::new();
            if part.read_to_end(&mut content).map_err(damaged)? > bytes_left {
                return Err(SheetError::TooLarge(size));
            }

            bytes_left -= content.len();
            parts.push((name.replace('\\', "/"), content));
        }
        Ok(Archive(parts))
    }

    /// Visits the elements of the part whose path ends with `path`. `visit` also gets the name of
    /// the element's top-level section. Returns whether the part exists.
    pub(super) fn walk(
        &self,
        path: &str,
        mut visit: impl FnMut(&str, Element<'_>) -> Result<()>,
    ) -> Result<bool> {
        let path = path.trim_start_matches(['.', '/']).to_lowercase();
        let candidates = self.0.iter().filter(|(name, _)| name.ends_with(&path));
        let Some((_, xml)) = candidates.min_by_key(|(name, _)| name.len()) else {
            return Ok(false);
        };

        let mut reader = Reader::from_reader(xml.as_slice());
        reader.config_mut().check_end_names = false;
        reader.config_mut().expand_empty_elements = true;

        // `open` is the stack of unclosed element names. `record` is the unclosed element of
        // `RECORDS`, if any, with its depth.
        let mut open = Vec::<String>::new();
        let mut record = None::<(usize, Element<'_>)>;
        loop {
            let is_content = matches!(&open[..], [.., parent, name]
                if parent != "rPh" && is_one_of(name, "t|v"));
            let content = if is_content { record.as_mut() } else { None };

            match (reader.read_event().map_err(damaged)?, content) {
                (Event::Start(tag), _) if open.len() < DEPTH_MAX => {
                    let element = Element {
                        tag,
                        content: String::new(),
                        is_struck: false,
                        has_formula: false,
                    };
                    open.push(element.tag.local_name().as_ref().to_owned());

                    if let Some((_, record)) = &mut record {
                        record.is_struck |=
                            element.is("strike") && element.flag("val") != Some(false);
                        record.has_formula |= element.is("f");
                    } else if is_one_of(&open[open.len() - 1], RECORDS) {
                        record = Some((open.len(), element));
                    } else {
                        visit(open.get(1).map_or("", String::as_str), element)?;
                    }
                }

                (Event::End(_), _) => {
                    if let Some((_, record)) = record.take_if(|(depth, _)| *depth == open.len()) {
                        visit(open.get(1).map_or("", String::as_str), record)?;
                    }
                    open.pop();
                }

                (Event::Text(text), Some((_, record))) => record.content.push_str(&text),
                (Event::CData(text), Some((_, record))) => record.content.push_str(&text),
                (Event::GeneralRef(name), Some((_, record))) => {
                    record.content += &*unescape(&format!("&{};", &*name)).map_err(damaged)?;
                }

                (Event::Eof, _) if open.is_empty() => return Ok(true),
                (Event::Eof | Event::Start(_), _) => return Err(damaged("its XML is invalid")),
                _ => {}
            }
        }
    }
}

impl Element<'_> {
    pub(super) fn is(&self, name: &str) -> bool {
        self.tag.local_name().as_ref() == name
    }

    /// The value of an attribute, in any namespace, or an empty string.
    pub(super) fn text(&self, name: &str) -> String {
        self.tag
            .attributes()
            .with_checks(false)
            .map_while(Result::ok)
            .find(|attribute| attribute.key.local_name().as_ref() == name)
            .and_then(|attribute| Some(unescape(&attribute.value).ok()?.into_owned()))
            .unwrap_or_default()
    }

    pub(super) fn number(&self, name: &str) -> Option<u32> {
        self.text(name).trim().parse().ok()
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        let text = self.text(name);
        (!text.is_empty()).then(|| is_one_of(&text, "1|true"))
    }
}
