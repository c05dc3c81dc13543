//! Writes a [`Problem`] as a JSON document and as a response. Optional fields that are not set are
//! omitted.

use bytes::Bytes;
use serde::Serialize;

use super::Problem;
use crate::reply::json_writer::{write_json, write_number};
use crate::reply::order_view::OrderJson;
use crate::reply::response::{Media, Reply};

impl Problem {
    /// Appends the problem document. It is serialized by hand for speed, because most responses in
    /// a traffic spike are refusals. Titles and codes need no escaping.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        self.write_fields(out);
    }

    /// Appends the fields of the problem document and the closing brace.
    pub fn write_fields(&self, out: &mut Vec<u8>) {
        let parts = &*self.0;

        // `type` is a URN rather than a URL, because there is no web page for it to link to.
        // Clients use its prefix to distinguish a node's errors from a gateway's errors.
        out.extend_from_slice(b"\"type\":\"urn:problem-type:qiang:");
        out.extend_from_slice(parts.code.as_bytes());
        out.extend_from_slice(b"\",\"title\":\"");
        out.extend_from_slice(parts.title.as_bytes());
        out.extend_from_slice(b"\",\"status\":");
        write_number(parts.status.into(), out);
        out.extend_from_slice(b",\"code\":\"");
        out.extend_from_slice(parts.code.as_bytes());
        out.push(b'"');
        write_json_field("detail", &parts.detail, out);

        if !parts.field.is_empty() {
            write_json_field("field", &parts.field, out);
        }
        if let Some(promotion_id) = &parts.promotion_id {
            write_json_field("promotion_id", promotion_id.as_str(), out);
        }
        if let Some(remaining) = parts.remaining {
            out.extend_from_slice(b",\"remaining\":");
            write_number(remaining, out);
        }
        if let Some(after_ms) = parts.retry_after_ms {
            out.extend_from_slice(b",\"retry_after_ms\":");
            write_number(after_ms, out);
        }

        if let Some(order) = &parts.order {
            write_json_field("order", &OrderJson::from(&**order), out);
        }
        if !parts.holders.is_empty() {
            write_json_field("orders", &parts.holders, out);
        }
        if let Some(key) = &parts.key {
            write_json_field("key", key, out);
        }

        if let Some(version) = parts.version {
            write_json_field("version", &version, out);
        }
        if let Some(oldest) = &parts.oldest {
            write_json_field("oldest", oldest, out);
        }
        if let Some(history) = &parts.history {
            write_json_field("history", history, out);
        }
        if !parts.shards.is_empty() {
            write_json_field("shards", &parts.shards, out);
        }
        if !parts.sheets.is_empty() {
            write_json_field("sheets", &parts.sheets, out);
        }

        out.extend_from_slice(&parts.members);
        out.push(b'}');
    }

    pub fn into_reply(self) -> Reply {
        let mut body = Vec::with_capacity(256);
        self.write(&mut body);
        Reply { body: body.into(), ..self.head() }
    }

    /// The response without its body.
    pub fn head(&self) -> Reply {
        Reply {
            code: self.0.code,
            retry_after_s: self.0.retry_after_ms.map(|ms| ms.div_ceil(1000).max(1)),
            allow: self.0.allow,
            close: self.0.close,
            ..Reply::new(self.0.status, Media::Problem, Bytes::new())
        }
    }
}

/// Appends a comma and a field.
#[inline]
pub(super) fn write_json_field(name: &str, value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    out.extend_from_slice(b",\"");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
    write_json(value, out);
}

#[cfg(test)]
mod tests {
    use qiang_engine::PromotionId;
    use serde_json::{Value, json};

    use super::*;
    use crate::reply::problem::ShardProblem;

    #[test]
    fn an_invalid_field_is_named_in_field_and_in_detail() {
        let mut out = Vec::new();
        Problem::invalid("items[0].quantity", "is missing").write(&mut out);
        let document: Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(
            document,
            json!({"type": "urn:problem-type:qiang:invalid_request", "title": "Invalid request", "status": 400,
                   "code": "invalid_request", "detail": "items[0].quantity: is missing", "field": "items[0].quantity"})
        );
    }

    #[test]
    fn every_present_field_is_written() {
        let read = |problem: &Problem| -> Value {
            let mut out = Vec::new();
            problem.write(&mut out);
            serde_json::from_slice(&out).unwrap()
        };
        let id = PromotionId::new("P-1").unwrap();
        let refused = Problem::overloaded("wait").about(Some(id)).with_remaining(17);
        assert_eq!(
            read(&refused),
            json!({"type": "urn:problem-type:qiang:overloaded", "title": "Server overloaded", "status": 429, "code": "overloaded",
                   "detail": "wait", "promotion_id": "P-1", "remaining": 17, "retry_after_ms": 1000})
        );
        let nobody = Problem::no_route("/\"\n\u{7}");
        assert_eq!(read(&nobody)["detail"], "there is no route \"/\\\"\\n\\u{7}\"");
        assert_eq!(read(&Problem::version_conflict(2, 5))["version"], 5);
        assert_eq!(read(&Problem::flows_forgotten("3.7".to_owned()))["oldest"], "3.7");
        let of_another = Problem::other_history("since".to_owned(), "93f7".to_owned());
        assert_eq!(read(&of_another)["history"], "93f7");
        let shard =
            ShardProblem { shard: "meta".to_owned(), reason: "it has no \"leader\"".to_owned() };
        let not_ready = Problem::not_ready("not yet".to_owned(), vec![shard]);
        assert_eq!(
            read(&not_ready)["shards"],
            json!([{"shard": "meta", "reason": "it has no \"leader\""}])
        );
    }

    #[test]
    fn an_unread_body_closes_the_connection() {
        assert!(Problem::body_too_large(1).into_reply().close);
        assert!(Problem::body_too_slow().into_reply().close);
        assert!(!Problem::unavailable().into_reply().close);
    }
}
