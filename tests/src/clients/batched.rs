//! Sends a grab, settle, confirm or cancel as the client libraries do: as an element of
//! `POST /v1/batch`. The test sees the element's result in the form of a single response.

use crate::Response;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

/// The batch that is equivalent to a `POST`. `None` for other routes and for malformed bodies.
pub(super) fn batch_of(target: &str, body: &[u8]) -> Option<Value> {
    let mut fields: Map<String, Value> = match body {
        [] => Map::new(),
        _ => serde_json::from_slice(body).ok()?,
    };
    if target == "/v1/grabs" {
        return Some(json!({"requests": [{"grab": fields}]}));
    }
    let (order, mut verb) = target.strip_prefix("/v1/orders/")?.split_once('/')?;
    fields.insert("order_id".into(), url_decode(order)?.into());
    if let Some((before, promotion)) = verb.split_once("?promotion_id=") {
        fields.insert("promotion_id".into(), url_decode(promotion)?.into());
        verb = before;
    }
    matches!(verb, "settle" | "confirm" | "cancel").then(|| json!({"requests": [{verb: fields}]}))
}

/// The only result of a batch. An error of the batch itself is returned unchanged.
pub(super) fn only_result(mut response: Response) -> Response {
    if response.status != 200 {
        return response;
    }
    let mut result = response.json()["results"][0].take();
    response.status = serde_json::from_value(result["status"].clone()).expect("a status");
    if response.status < 400 {
        result.as_object_mut().expect("a result").remove("status");
    } else {
        let media = ("content-type".into(), "application/problem+json".into());
        response.headers.insert(0, media);
    }
    response.text = result.to_string();
    response
}

fn url_decode(text: &str) -> Option<String> {
    Some(percent_decode_str(text).decode_utf8().ok()?.into_owned())
}
