//! The body and the hash of a page of the list with `all=true`.
//!
//! Many shop processes poll every page each second, and most pages have not changed. So the hash
//! needs no JSON, and a `304` writes none. Pages bypass the cache of [`super::encoded`], which they
//! would flush.
//!
//! Invariant: the hash covers everything in the body except `server_time`.

use std::hash::{DefaultHasher, Hash, Hasher};

use qiang_api::reply::json_writer::write_json;
use smallvec::SmallVec;

use super::encoded::Fingerprint;
use super::end_object;
use crate::service::SalesPage;

pub(super) fn fingerprint(page: &SalesPage) -> Fingerprint {
    // Every `DefaultHasher::new` has the same keys, so the nodes of one version agree.
    let mut hasher = DefaultHasher::new();
    (page.is_stale, &page.next).hash(&mut hasher);
    for sale in &page.sales {
        sale.view.json().hash(&mut hasher);
        sale.sku_ids().for_each(|sku_id| sku_id.hash(&mut hasher));
    }
    Fingerprint::default().then(hasher.finish().into())
}

pub(super) fn write(page: &SalesPage, time: &[u8], body: &mut Vec<u8>) {
    body.extend_from_slice(b"{\"promotions\":[");
    for (number, sale) in page.sales.iter().enumerate() {
        if number > 0 {
            body.push(b',');
        }

        write_json(&sale.view.json(), body);
        // More fields follow, so the closing brace is removed.
        body.pop();

        body.extend_from_slice(b",\"sku_ids\":");
        let sku_ids: SmallVec<&str, 8> = sale.sku_ids().collect();
        write_json(sku_ids.as_slice(), body);
        end_object(time, body);
    }

    body.extend_from_slice(b"],\"next\":");
    write_json(&page.next, body);
    body.extend_from_slice(b",\"stale\":");
    write_json(&page.is_stale, body);
    end_object(time, body);
}
