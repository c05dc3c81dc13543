//! Finds the fields of a [`Certificate`] in its DER encoding (RFC 5280, section 4.1).
//!
//! Invariant: no other field is decoded, and object identifiers are compared as bytes. The types of
//! `x509_cert` have limits that valid certificates exceed, such as the size of an identifier's arc.

use std::net::IpAddr;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::oid::db::rfc5280::{
    ID_CE_EXT_KEY_USAGE, ID_CE_SUBJECT_ALT_NAME, ID_KP_SERVER_AUTH,
};
use x509_cert::der::{Decode as _, Reader as _, SliceReader, Tag, Tagged as _};

use super::Certificate;

/// The numbers of the context-specific tags in a certificate, and in a `GeneralName`.
const VERSION: u8 = 0;
const EXTENSIONS: u8 = 3;
const DNS_NAME: u8 = 2;
const IP_ADDRESS: u8 = 7;

/// Returns `None` if the certificate is malformed.
pub(super) fn read(der: &[u8]) -> Option<Certificate> {
    let signed = *items(AnyRef::from_der(der).ok()?)?.first()?;
    let mut fields = items(signed)?;
    fields.retain(|field| !has_tag(*field, VERSION));
    let [_serial_number, _algorithm, _issuer, validity, ref rest @ ..] = fields[..] else {
        return None;
    };
    let [not_before, not_after] = items(validity)?[..] else {
        return None;
    };

    let extensions = match rest.iter().find(|field| has_tag(**field, EXTENSIONS)) {
        Some(tagged) => items(*items(*tagged)?.first()?)?,
        None => Vec::new(),
    };

    let mut hosts = Vec::new();
    let mut is_for_servers = true;
    for extension in extensions {
        let [id, .., content] = items(extension)?[..] else {
            return None;
        };
        let listed = || items(AnyRef::from_der(content.value()).ok()?);

        if is_id(id, ID_CE_SUBJECT_ALT_NAME) {
            hosts = listed()?.into_iter().filter_map(host).collect();
        } else if is_id(id, ID_CE_EXT_KEY_USAGE) {
            is_for_servers = listed()?.into_iter().any(|id| is_id(id, ID_KP_SERVER_AUTH));
        }
    }

    Some(Certificate {
        not_before: timestamp(not_before)?,
        not_after: timestamp(not_after)?,
        hosts,
        is_for_servers,
    })
}

/// The values inside a sequence or a tagged value.
fn items(value: AnyRef<'_>) -> Option<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(value.value()).ok()?;
    let mut items = Vec::new();
    while !reader.is_finished() {
        items.push(reader.decode().ok()?);
    }
    Some(items)
}

fn has_tag(value: AnyRef<'_>, number: u8) -> bool {
    value.tag().is_context_specific() && value.tag().number().value() == number
}

fn is_id(value: AnyRef<'_>, id: ObjectIdentifier) -> bool {
    value.value() == id.as_bytes()
}

/// The DNS name in lower case or the IP address, if the name is of either kind.
fn host(name: AnyRef<'_>) -> Option<String> {
    let bytes = name.value();
    if has_tag(name, DNS_NAME) {
        return Some(str::from_utf8(bytes).ok()?.to_ascii_lowercase());
    }
    if !has_tag(name, IP_ADDRESS) {
        return None;
    }

    let address = <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    Some(address.ok()?.to_string())
}

fn timestamp(time: AnyRef<'_>) -> Option<Timestamp> {
    let text = str::from_utf8(time.value()).ok()?;
    let century = match time.tag() {
        Tag::UtcTime if text < "50" => "20",
        Tag::UtcTime => "19",
        _ => "",
    };
    let time = DateTime::strptime("%Y%m%d%H%M%SZ", format!("{century}{text}")).ok()?;

    // The end of the year 9999 means "never expires" and is beyond the range of `Timestamp`.
    Some(Offset::UTC.to_timestamp(time).unwrap_or(Timestamp::MAX))
}
