//! The limits of the public API.

/// Maximum number of grabs or other requests per batch.
pub const BATCH_GRABS_MAX: usize = 8192;

/// Maximum body size. A batch of 8,192 short grabs fits.
pub const BODY_BYTES_MAX: usize = 1 << 20;

/// The maximum number of lines in one import. This limit is part of the public API, and equals the
/// limit for a batch of grabs. The body size limit alone would allow a much larger response,
/// because the result of a short line is longer than the line itself.
pub const IMPORT_LINES_MAX: usize = 8192;

/// The highest price in minor units: 2⁵³ − 1, which every JSON parser represents exactly.
pub const CENTS_MAX: u64 = (1 << 53) - 1;
