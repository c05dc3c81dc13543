//! `qiang erase`: erases a buyer, and repeats the request until the erasure is complete.
//!
//! Invariant: exit code 0 means that the erasure is complete.

use clap::Args;
use qiang_api::reply::order_view::ErasureJson;
use qiang_consumers::client::url::url_encode;
use qiang_consumers::program::Failure;
use qiang_engine::Pin;
use serde_json::json;

use super::Session;
use super::stalls::Stalls;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  qiang erase alice --yes\n\n\
    The orders and all counters stay. The command is refused while the account has held or waiting orders.")]
pub(crate) struct EraseArgs {
    /// The buyer account id
    pin: Pin,
}

pub(crate) async fn run(args: EraseArgs, session: &mut Session) -> Result<(), Failure> {
    let Session { client, prompt, out } = session;
    let pin = args.pin;
    prompt.confirm(&format!(
        "Erase the account {pin}, its IP addresses and its keys from all orders and changes? This cannot be undone."
    ))?;

    let path = format!("/v1/pins/{}/erase", url_encode(pin.as_str()));
    let mut orders = 0;
    let mut stalls = Stalls::default();
    loop {
        let cause = match client.post(&path, None).await {
            Ok(response) => {
                let erasure: ErasureJson = response.read()?;
                orders += erasure.erased_orders;

                if erasure.done {
                    break;
                }
                if erasure.erased_orders > 0 {
                    stalls.reset();
                    continue;
                }
                "the node made no progress".to_owned()
            }
            Err(Failure::Server(cause)) => cause,
            Err(failure) => return Err(failure),
        };

        if !stalls.wait_for_retry().await {
            return Err(Failure::Server(format!(
                "the erasure is unfinished, so repeat the command: {cause}"
            )));
        }
    }

    if out.is_json() {
        return out.json(&json!({"erased_orders": orders, "done": true}).to_string());
    }
    let plural = if orders == 1 { "" } else { "s" };
    out.text(&format!("erased the account from {orders} order{plural} and from the change feed"))
}
