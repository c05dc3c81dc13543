//! The JSON and the hash of availabilities. Each thread keeps those that it has served, so it
//! encodes and hashes a promotion once for each change, and not for each request.
//!
//! Invariant: a cached encoding is used only for a view that equals the one it was made from.
//! Nothing has to invalidate it, whether stock, a pool or only the time has changed.

// Invalidating a response on each change would add work to grabs. It would also have to follow
// pools and the clock.

use std::cell::RefCell;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fxhash::FxHashMap;
use qiang_api::reply::availability_view::AvailabilityView;
use qiang_api::reply::json_writer::write_json;
use qiang_api::reply::response::HeaderText;
use qiang_engine::PromotionId;
use ring::digest::{SHA256, digest};

/// The most promotions that a thread keeps. With both views of each, they take about 5 MiB.
const PROMOTIONS_MAX: usize = 4_096;

/// How many bytes of a hash an `ETag` contains: enough to rule out accidental collisions.
const TAG_BYTES: usize = 12;

thread_local! {
    /// The two latest views of each promotion: the one for readers with a token, and the public
    /// one.
    static CACHE: RefCell<FxHashMap<PromotionId, [Option<Box<Encoded>>; 2]>> = RefCell::default();
}

/// A hash of what a response shows. It is the same on every node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Fingerprint(pub(super) u128);

impl Fingerprint {
    /// Appends a value to a sequence. The members of a list are already hashed with SHA-256, so a
    /// multiplication by a large odd number is enough to combine them.
    pub(super) fn then(self, value: u128) -> Self {
        const MULTIPLIER: u128 = 0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645;
        Fingerprint((self.0.rotate_left(64) ^ value).wrapping_mul(MULTIPLIER))
    }

    /// The value of `ETag`. It is weak, because bodies with the same tag differ in `server_time`.
    pub(super) fn entity_tag(self) -> HeaderText {
        let mut tag = *b"W/\"0123456789abcdef\"";
        let hash = &self.0.to_be_bytes()[..TAG_BYTES];
        URL_SAFE_NO_PAD.encode_slice(hash, &mut tag[3..19]).expect("12 bytes have 16 digits");
        tag.as_slice().into()
    }
}

/// One view in the form in which it is sent.
#[derive(Debug)]
pub(super) struct Encoded {
    view: AvailabilityView,
    /// The JSON object without its closing brace, so that more fields can follow.
    pub(super) fields: Box<[u8]>,
    pub(super) fingerprint: Fingerprint,
    pub(super) entity_tag: HeaderText,
}

impl Encoded {
    fn new(view: &AvailabilityView) -> Self {
        let mut fields = Vec::new();
        write_json(&view.json(), &mut fields);

        let hash = digest(&SHA256, &fields);
        let prefix = hash.as_ref().first_chunk().expect("a hash has 32 bytes");
        let fingerprint = Fingerprint(u128::from_be_bytes(*prefix));

        fields.pop();
        Encoded {
            view: view.clone(),
            fields: fields.into(),
            fingerprint,
            entity_tag: fingerprint.entity_tag(),
        }
    }

    /// Calls `send` with the encoding of `view`. `is_public` says which reader it is for.
    pub(super) fn with<T>(
        view: &AvailabilityView,
        is_public: bool,
        send: impl FnOnce(&Encoded) -> T,
    ) -> T {
        CACHE.with_borrow_mut(|cache| {
            let id = view.promotion_id();
            let reader = usize::from(is_public);
            let cached = cache.get(id).and_then(|views| views[reader].as_deref());
            if let Some(encoded) = cached.filter(|encoded| encoded.view == *view) {
                return send(encoded);
            }

            if cache.len() >= PROMOTIONS_MAX && !cache.contains_key(id) {
                cache.clear();
            }
            let views = cache.entry(id.clone()).or_default();
            send(views[reader].insert(Box::new(Encoded::new(view))))
        })
    }
}
