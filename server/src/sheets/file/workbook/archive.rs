//! Unpacks the zip archive of a workbook within the size limits, and walks its XML parts.

use std::io::{Cursor, Read};

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use zip::ZipArchive;

use super::damaged;
use crate::sheets::error::SheetError;
use crate::sheets::file::FileBounds;

/// Approximate memory that calamine uses for one style tag in addition to its strings, in bytes.
const TAG_BYTES: usize = 256;

/// The limit on worst-case memory for styles and the sheet list. Real files need far less.
const STYLES_BYTES_MAX: usize = 128 << 20;

/// Parts that identify other zip-based file types.
const OTHER_KINDS: [(&str, &str); 4] = [
    ("content.xml", "an OpenDocument file (.ods)"),
    ("xl/workbook.bin", "a binary Excel workbook (.xlsb)"),
    ("word/document.xml", "a Word document"),
    ("Index/Document.iwa", "a Numbers document"),
];

/// The unpacked parts of a workbook, with their paths in lower case.
pub(super) struct ArchiveParts(Vec<(String, Vec<u8>)>);

/// What [`ArchiveParts::walk`] finds in an XML part.
pub(super) enum XmlNode<'a> {
    /// An opening tag, with the name of the child of the root that it belongs to.
    Tag(&'a str, XmlTag<'a>),
    Text(&'a str),
}

/// An opening XML tag.
pub(super) struct XmlTag<'a>(&'a BytesStart<'a>);

impl ArchiveParts {
    /// Unpacks every part, because the sizes that an archive declares may be false.
    pub(super) fn unpack(bytes: &[u8], bounds: FileBounds) -> Result<Self, SheetError> {
        let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(damaged)?;
        let has = |name| archive.index_for_name(name).is_some();
        if let Some((_, kind)) = OTHER_KINDS.iter().find(|(name, _)| has(name)) {
            return Err(SheetError::OtherKind(kind));
        }
        let too_large =
            || SheetError::TooLarge(format!("more than {} MiB unpacked", bounds.bytes >> 20));
        let (mut parts, mut left, mut tags, mut longest) = (Vec::new(), bounds.bytes, 0, 0);
        for index in 0..archive.len() {
            let part = archive.by_index(index).map_err(damaged)?;
            let name = part.name().map_err(damaged)?.to_lowercase();
            let mut content = Vec::new();
            part.take(left as u64 + 1)
                .read_to_end(&mut content)
                .map_err(damaged)?;
            left = left.checked_sub(content.len()).ok_or_else(too_large)?;
            if name.contains("styles.xml") || name.contains("workbook.xml") {
                tags += memchr::memchr_iter(b'<', &content).count();
                longest = longest_attribute(&content).max(longest);
            }
            parts.push((name.replace('\\', "/"), content));
        }
        // calamine copies a font's name into every style that uses it, and a path into every sheet.
        if tags.saturating_mul(TAG_BYTES + longest) > STYLES_BYTES_MAX {
            return Err(SheetError::TooLarge("too many styles".to_owned()));
        }
        if !parts.iter().any(|(name, _)| name.ends_with("workbook.xml")) {
            return Err(SheetError::OtherKind("a zip archive"));
        }
        Ok(ArchiveParts(parts))
    }

    /// Visits the tags and texts of the part whose path ends with `path`, if there is one.
    pub(super) fn walk(
        &self,
        path: &str,
        mut visit: impl FnMut(XmlNode<'_>) -> Result<(), SheetError>,
    ) -> Result<(), SheetError> {
        let path = path.trim_start_matches(['.', '/']).to_lowercase();
        let found = self.0.iter().filter(|(name, _)| name.ends_with(&path));
        let Some((_, xml)) = found.min_by_key(|(name, _)| name.len()) else {
            return Ok(());
        };
        let mut reader = Reader::from_reader(xml.as_slice());
        reader.config_mut().check_end_names = false;
        reader.config_mut().expand_empty_elements = true;
        let (mut depth, mut section) = (0_usize, String::new());
        loop {
            match reader.read_event().map_err(damaged)? {
                Event::Start(tag) => {
                    if depth == 1 {
                        tag.local_name().as_ref().clone_into(&mut section);
                    }
                    depth += 1;
                    visit(XmlNode::Tag(&section, XmlTag(&tag)))?;
                }
                Event::End(_) => depth = depth.saturating_sub(1),
                Event::Text(text) => visit(XmlNode::Text(&text))?,
                Event::Eof => return Ok(()),
                _ => {}
            }
        }
    }
}

impl XmlTag<'_> {
    pub(super) fn is(&self, name: &str) -> bool {
        self.0.local_name().as_ref() == name
    }

    /// The value of an attribute, in any namespace.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        let mut attributes = self.0.attributes();
        let mut attributes = attributes.with_checks(false).map_while(Result::ok);
        let found = attributes.find(|attribute| attribute.key.local_name().as_ref() == name)?;
        Some(unescape(&found.value).ok()?.into_owned())
    }

    pub(super) fn number(&self, name: &str) -> Option<u32> {
        self.text(name)?.trim().parse().ok()
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        self.text(name).map(|text| text == "1" || text == "true")
    }
}

/// The length of the longest quoted attribute value, in bytes.
fn longest_attribute(xml: &[u8]) -> usize {
    let length = |at: usize| match xml[at + 1..].trim_ascii_start() {
        [mark @ (b'"' | b'\''), rest @ ..] => memchr::memchr(*mark, rest),
        _ => None,
    };
    memchr::memchr_iter(b'=', xml)
        .filter_map(length)
        .max()
        .unwrap_or(0)
}
