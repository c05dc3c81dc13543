//! Decodes text in the encodings that Windows, Excel and WPS save: UTF-8, UTF-16 and GB18030, which
//! includes GBK.
//!
//! Invariant: no byte is replaced or dropped. Almost any byte sequence is valid GB18030, so
//! successful decoding does not prove the encoding. Every guess therefore has a [`Confidence`].

use std::borrow::Cow;

use encoding_rs::{BIG5, EUC_KR, Encoding, GB18030, UTF_8, UTF_16BE, UTF_16LE};

use crate::error::{Result, SheetError};

/// The UTF-8 byte-order mark. Excel needs it to recognise a file as UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The error for text in an encoding that is not supported.
pub(crate) const OTHER_ENCODING: SheetError =
    SheetError::OtherKind("text in an encoding other than UTF-8, UTF-16 or GB18030");

/// The minimum number of non-ASCII characters that is needed to be sure that a text is GB18030.
const CERTAIN_CHARS_MIN: usize = 8;

/// Frequent Korean syllables. EUC-KR encodes Korean with the same bytes that GBK uses for common
/// Chinese characters. So only character frequency can distinguish the two encodings.
const COMMON_HANGUL: &str = "가각간감갑강개거건검것게겨격결경계고곡공과관광교구국군권귀그극근글금급기길김\
    까나난날남내냉너넘네녀년노농높누는늘능니님다단달담당대더던데도독동되된될두드든들등디따때또라락란람랑래\
    량러런럼레려력련렴령로록론료루류르른를름리린림립마만많말맛망매머메면명모목몰무문물미민및바박반받발밤방\
    배백버번벌범법베변별병보복본볼봄부북분불뷰브블비빠사산살삼상새색생샴서석선설성세션소속손송쇼수순술쉬스\
    슨슬습시식신실심십싸아악안않알암압앞애액야약양어언얼업없었에여역연열염영예오온올옷와완왕외요용우운울워\
    원월위유육으은을음의이인일임입있자작잔잠장재저적전절점정제조족종좋좌주죽준중즈즉증지직진질집차착찬참창\
    책처천철첫청체초총최추축출충츠치친침카커컴케코콘쿠크큰클키타탁탄태택터테토통투트특티파판팔패팩퍼페편평\
    포폰표푸품풍퓨프플피필핑하학한할함합항해핸했행향헤험현형호혼홈화확환활황회효후휴희히벤딜핫셔컵켓";

/// How sure the decoder is of the encoding.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Confidence {
    #[default]
    Certain,
    /// The text is plausible, but another encoding would give a plausible text too.
    Doubtful,
    /// The bytes are valid GB18030, but they look like Big5, EUC-KR, Shift JIS or Windows-1252.
    Unlikely,
}

/// Decodes a file and removes its byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>> {
    match decode_with_confidence(bytes)? {
        (_, Confidence::Unlikely) => Err(OTHER_ENCODING),
        (text, _) => Ok(text),
    }
}

pub(super) fn decode_with_confidence(bytes: &[u8]) -> Result<(Cow<'_, str>, Confidence)> {
    let (marked_encoding, start) = Encoding::for_bom(bytes).unzip();
    let (encoding, confidence) =
        marked_encoding.map_or_else(|| guess(bytes), |encoding| (encoding, Confidence::Certain));
    match decode_strictly(encoding, &bytes[start.unwrap_or(0)..]) {
        Some(text) if !text.contains('\0') => Ok((text, confidence)),
        _ if bytes.contains(&0) => Err(SheetError::OtherKind("binary data or text with NUL bytes")),
        _ => Err(OTHER_ENCODING),
    }
}

fn decode_strictly<'a>(encoding: &'static Encoding, bytes: &'a [u8]) -> Option<Cow<'a, str>> {
    encoding.decode_without_bom_handling_and_without_replacement(bytes)
}

/// Guesses the encoding of a text that has no byte-order mark.
fn guess(bytes: &[u8]) -> (&'static Encoding, Confidence) {
    // In UTF-16, each ASCII character has one zero byte. The byte order decides whether these zeros
    // are at even or at odd positions.
    let zeros = |first| bytes.iter().skip(first).step_by(2).filter(|byte| **byte == 0).count();
    let (even, odd) = (zeros(0), zeros(1));
    if even.abs_diff(odd) > bytes.len() / 16 {
        let encoding = if odd > even { UTF_16LE } else { UTF_16BE };
        return (encoding, Confidence::Certain);
    }

    match str::from_utf8(bytes) {
        // JSON comes from programs, which write UTF-8.
        Ok(text) if text.trim_start().starts_with(['{', '[']) => (UTF_8, Confidence::Certain),
        Ok(text) if !could_be_gbk(text) => (UTF_8, Confidence::Certain),
        Ok(text) => guess_valid_utf8(text),
        Err(_) if is_double_byte(bytes) => (GB18030, confidence_in_gb18030(bytes)),
        Err(_) => (UTF_8, Confidence::Certain),
    }
}

/// Whether the UTF-8 bytes of each non-ASCII character also encode a common GBK character.
fn could_be_gbk(text: &str) -> bool {
    let mut non_ascii = text.chars().filter(|c| !c.is_ascii());
    !text.is_ascii() && non_ascii.all(|c| c.len_utf8() == 2 && u32::from(c) & 0x3F > 0x20)
}

/// Decides between UTF-8 and GBK for bytes that are valid in both. For example, the GBK bytes of
/// 茅台 decode in UTF-8 as `é` and a combining mark.
fn guess_valid_utf8(text: &str) -> (&'static Encoding, Confidence) {
    // The first code points of: Latin, rare Latin and marks, Greek, Cyrillic, Armenian, Hebrew,
    // Arabic, and the rare scripts after it.
    const SCRIPTS: [u32; 8] = [0, 0x250, 0x370, 0x400, 0x530, 0x590, 0x600, 0x700];
    let script = |c: char| SCRIPTS.partition_point(|first| *first <= u32::from(c));
    let is_rare = |c: char| [2, SCRIPTS.len()].contains(&script(c));

    let mut confidence = Confidence::Certain;
    for word in text.split(|c: char| c.is_ascii() && !c.is_ascii_alphabetic()) {
        let chars: Vec<char> = word.chars().collect();
        let is_mixed = chars.windows(2).any(|pair| {
            pair.iter().all(|c| !c.is_ascii())
                && (script(pair[0]) != script(pair[1]) || is_rare(pair[0]))
        });
        if is_mixed || matches!(chars[..], [only] if is_rare(only)) {
            return (GB18030, Confidence::Doubtful);
        }

        // Chinese text may by chance decode as one or two letters of another script.
        let is_short = chars.len() <= 2 && !chars.iter().any(char::is_ascii);
        if is_short && word.contains(char::is_alphabetic) {
            confidence = Confidence::Doubtful;
        }
    }
    (UTF_8, confidence)
}

/// Whether a text that is not valid UTF-8 looks like a double-byte encoding. Returns false for
/// UTF-8 with a few damaged lines. Also returns false for western code pages, in which most
/// non-ASCII bytes have ASCII on both sides.
fn is_double_byte(bytes: &[u8]) -> bool {
    let (mut valid, mut invalid) = (0, 0);
    for line in bytes.split(|byte| *byte == b'\n') {
        match str::from_utf8(line) {
            Ok(line) if line.is_ascii() || could_be_gbk(line) => {}
            Ok(_) => valid += 1,
            Err(_) => invalid += 1,
        }
    }

    // Digits do not end a run of non-ASCII bytes, because four-byte GB18030 characters contain
    // them.
    let runs =
        bytes.split(|byte| byte.is_ascii() && !byte.is_ascii_digit()).filter(|run| !run.is_ascii());
    let lone_bytes = runs.clone().filter(|run| run.len() == 1).count();
    invalid >= valid && lone_bytes * 2 < runs.count()
}

fn confidence_in_gb18030(bytes: &[u8]) -> Confidence {
    let mut total = 0;
    let mut common = 0;
    let mut big5 = 0;
    let mut kana = 0;
    let mut western = 0;
    let mut at = 0;
    let mut follows_letter = false;

    // Text in another encoding may decode as GB18030 too. Count the signs of each: Big5, the kana
    // of Shift JIS, and accented letters in Western words.
    while let Some(&[lead, trail]) = bytes.get(at..at + 2) {
        at += 1 + usize::from(!lead.is_ascii());
        if !lead.is_ascii() {
            // Punctuation, or one of the 3,755 most common characters in GBK.
            let is_common = matches!(lead, 0xA1..=0xA3 | 0xB0..=0xD7) && trail >= 0xA1;
            let is_in_word = follows_letter || bytes.get(at).is_some_and(u8::is_ascii_lowercase);

            total += 1;
            common += usize::from(is_common);
            big5 += usize::from(matches!(lead, 0xA1..=0xC6));
            kana += usize::from(matches!(lead, 0x82 | 0x83));
            western += usize::from(is_in_word && !is_common);
        }
        follows_letter = lead.is_ascii_lowercase();
    }

    let is_big5 =
        common < total && big5 * 20 >= total * 19 && decode_strictly(BIG5, bytes).is_some();
    let is_korean = decode_strictly(EUC_KR, bytes).is_some_and(|text| {
        let is_frequent = |c: &char| !c.is_ascii() && COMMON_HANGUL.contains(*c);
        total >= 2 && text.chars().filter(is_frequent).count() * 4 >= total * 3
    });

    if is_big5 || is_korean || kana * 2 > total || western * 2 > total {
        Confidence::Unlikely
    } else if total < CERTAIN_CHARS_MIN || common * 5 < total * 4 {
        Confidence::Doubtful
    } else {
        Confidence::Certain
    }
}
