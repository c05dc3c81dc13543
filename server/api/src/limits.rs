//! The limits of the public API.

/// Maximum number of grabs or other requests per batch.
pub const BATCH_GRABS_MAX: usize = 8192;

/// Maximum body size. A batch of 8,192 short grabs fits.
pub const BODY_BYTES_MAX: usize = 1 << 20;

/// The maximum number of lines in one import. This limit is part of the public API, and equals the
/// limit for a batch of grabs. It bounds the size of the response. The body size limit is not
/// enough for that, because a short line produces a result that is longer than the line.
pub const IMPORT_LINES_MAX: usize = 8192;

/// The highest price in minor units: 2⁵³ − 1, which every JSON parser represents exactly.
pub const CENTS_MAX: u64 = (1 << 53) - 1;
