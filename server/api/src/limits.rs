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

/// The most orders that one request books or expires. All their steps must fit into the request
/// timeout, also on a slow node.
pub const PAID_ORDERS_MAX: usize = 500;

#[cfg(test)]
mod tests {
    use qiang_engine::limits as engine;

    use super::*;
    use crate::request::availability_query::{LIST_PARAMETERS_MAX, PAGE_PROMOTIONS_MAX};
    use crate::request::route::SINK_NAME_CHARS_MAX;

    /// The first number in the last cell of the manual's row that has `label`.
    fn documented(label: &str) -> String {
        let page = include_str!("../../../docs/reference/limits.md");
        let row = page.lines().find(|row| row.contains(&format!("| {label}")));
        let (_, cell) = row.expect(label).rsplit_once("| ").expect(label);
        cell.split(' ').next().expect(label).replace(',', "")
    }

    #[test]
    fn the_manual_has_the_value_of_each_limit() {
        let sizes = [
            ("Bytes of a body", BODY_BYTES_MAX),
            ("Bytes of an order id", engine::ID_BYTES_MAX),
            ("Items in a grab", engine::ITEMS_MAX),
            ("SKU ids in a grab", engine::GRAB_SKUS_MAX),
            ("Keys in a grab", engine::KEYS_MAX),
            ("Requests in a [batch]", BATCH_GRABS_MAX),
            ("Items and pools that an order", engine::ORDER_LINES_MAX),
            ("Stored orders of one shard", engine::ORDERS_MAX),
            ("Bytes of a title", engine::TITLE_BYTES_MAX),
            ("SKU ids of a promotion", engine::SKUS_MAX),
            ("Pools of a promotion", engine::POOLS_MAX),
            ("Orders of a promotion that", engine::ORDERS_INDEXED_MAX),
            ("SKU ids and promotion ids", LIST_PARAMETERS_MAX),
            ("Promotions on a page of [all", PAGE_PROMOTIONS_MAX),
            ("Characters of the name in a", SINK_NAME_CHARS_MAX),
            ("Lines in an import", IMPORT_LINES_MAX),
            ("Declared sales channels", engine::DECLARED_CHANNELS_MAX),
            ("Bytes of a channel's name", engine::CHANNEL_BYTES_MAX),
            ("Bytes of the name of a node", engine::NAME_BYTES_MAX),
        ];
        for (label, limit) in sizes {
            assert_eq!(documented(label), limit.to_string(), "{label}");
        }
        let numbers = [
            ("Units of a promotion", engine::QUANTITY_MAX),
            ("Price in cents", CENTS_MAX),
            ("Orders on a waiting", engine::WAITING_ORDERS_MAX.into()),
            ("Payment timeout", engine::PAYMENT_TIMEOUT_MS_MAX),
            ("Rate limit window", engine::WINDOW_MS_MAX),
            ("Shards", engine::SHARDS.into()),
        ];
        for (label, limit) in numbers {
            assert_eq!(documented(label), limit.to_string(), "{label}");
        }
    }
}
