//! `examples/shop`: a buyer's purchases in a browser, a crash, and the scenarios of `tests/shops`.

use super::{ROOT, STARTS_WITHIN, WITHIN, python};
use qiang_tests::{
    Browser, Client, ClusterPermit, Node, assert_no_panic_in_logs, binary, comes_true,
    free_port_range, has_python_venv, run, run_within, skip_missing, wait_until,
};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use tempfile::{NamedTempFile, TempDir};

/// A running shop. It is killed on drop, with any cluster that it started.
struct Shop {
    child: Child,
    log: NamedTempFile,
    /// Holds the folder of the demo cluster, if the shop starts one.
    temporary: TempDir,
}

impl Shop {
    fn start(arguments: &[&str]) -> Self {
        let log = NamedTempFile::new().expect("a temporary file");
        let output: File = log.as_file().try_clone().expect("a second handle");
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let child = Command::new(format!("{ROOT}/examples/shop/run"))
            .env("TMPDIR", temporary.path())
            .args(["--port", "0"])
            .args(arguments)
            .env("QIANG_BINARY", binary())
            .env("QIANG_STORAGE__WAL_WARM_BYTES", "1048576")
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("a third handle"))
            .stderr(output)
            .process_group(0)
            .spawn()
            .expect("the script starts");
        let mut shop = Self { child, log, temporary };
        wait_until(STARTS_WITHIN, "the shop is open", || {
            let log = shop.log();
            assert!(shop.is_running(), "the shop ended: {log}");
            log.contains("Ctrl-C stops").then_some(()).ok_or(log)
        });
        shop
    }

    fn log(&self) -> String {
        fs::read_to_string(self.log.path()).expect("the shop's output")
    }

    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// The word that follows `label` in the shop's output.
    fn printed(&self, label: &str) -> String {
        let log = self.log();
        let (_, rest) = log.split_once(label).expect("the label is printed");
        rest.split_whitespace().next().expect("a word").to_owned()
    }

    fn url(&self) -> String {
        let port = self.printed("shop:    http://127.0.0.1:");
        format!("http://127.0.0.1:{port}")
    }

    /// Sends a request of the buyer `buyer` to `/api/PATH`. Returns the response body.
    fn call(&self, buyer: &str, method: &str, path: &str) -> Value {
        self.send(buyer, method, path, &Value::Null)
    }

    /// Submits a cart as the order `BUYER-KEY`, and again if qiang was too slow for the shop.
    fn buy(&self, buyer: &str, key: u32, cart: &[Value]) -> Value {
        wait_until(WITHIN, "the checkout has a result", || {
            let result = self.send(buyer, "PUT", &format!("orders/{key}"), &json!(cart));
            (result["code"] != "unavailable").then_some(result).ok_or_else(|| self.log())
        })
    }

    /// Presses Pay on a page that shows this total.
    fn pay(&self, buyer: &str, key: u32, total_cents: u64) -> Value {
        self.send(buyer, "POST", &format!("orders/{key}/pay"), &json!({"total_cents": total_cents}))
    }

    fn send(&self, buyer: &str, method: &str, path: &str, body: &Value) -> Value {
        let url = format!("{}/api/{path}", self.url());
        let cookie = format!("buyer={buyer}");
        let arguments = ["-sS", "--noproxy", "*", "-X", method, "-b", &cookie, &url];
        let run = run(Command::new("curl").args(arguments).args(["-d", &body.to_string()]));
        serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{run}"))
    }

    fn latest_order(&self, buyer: &str) -> Value {
        self.call(buyer, "GET", "page")["orders"][0].clone()
    }

    #[track_caller]
    fn wait_for_order(&self, buyer: &str, state: &str, payment: &str) {
        wait_until(WITHIN, state, || {
            let order = self.latest_order(buyer);
            (order["state"] == state && order["payment"] == payment)
                .then_some(())
                .ok_or_else(|| format!("{order}\n{}", self.log()))
        });
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.wait();
        for folder in self.temporary.path().read_dir().into_iter().flatten().flatten() {
            assert_no_panic_in_logs(&folder.path());
        }
    }
}

/// One unit in a cart.
fn line(sku: &str, price_cents: u64, promotion_id: Option<&str>) -> Value {
    json!({"sku": sku, "quantity": 1, "price_cents": price_cents, "promotion_id": promotion_id})
}

/// Presses "Check out" until the page shows `result`. The shop waits only briefly for qiang, so on
/// a busy machine the buyer may have to try again.
fn check_out(page: &Browser, result: &str) {
    page.press("Check out").until(&format!(
        "if (front.innerText.includes('We could not complete')) find('button', 'Check out').click();
        return front.innerText.includes({})",
        json!(result)
    ));
}

/// Starts a shop whose sales are open and have one unit each, and opens its page. Returns `None`
/// if the test is skipped.
fn open_shop(width: u32) -> Option<(Browser, Shop, Node)> {
    if !has_python_venv() {
        skip_missing("python3-venv");
        return None;
    }
    let page = Browser::with_language("en")?;

    let node = Node::start();
    let url = format!("--qiang=http://{}", node.http_address());
    let shop = Shop::start(&[&url, "--units=1", "--starts-in=0", "--pay-within=600"]);
    page.set_width(width).visit(&shop.url()).sees("Ends in");
    Some((page, shop, node))
}

/// The id of the page's buyer, and the API's path of her cart's order.
fn buyer_and_order(page: &Browser) -> (String, String) {
    let field = |name: &str| page.until(&format!("return JSON.parse(localStorage.cart).{name}"));
    (field("buyer"), format!("orders/{}", field("key")))
}

/// Makes the page's polls fail, so that it does not learn of the next change.
fn stop_polls(page: &Browser) {
    page.until(
        "const send = window.realFetch = fetch;
        return window.fetch = (url, options) =>
            url === 'api/page' ? Promise.reject() : send(url, options)",
    );
    page.sees("The shop is not responding");
}

fn resume_polls(page: &Browser) {
    page.until("return window.fetch = window.realFetch");
}

/// For three seconds after a refusal, the cart does not trust the shop's view of the sale.
fn wait_until_the_view_is_newer_than_the_refusal(page: &Browser) {
    page.until(
        "const {loss} = JSON.parse(localStorage.cart).lines.find((line) => line.loss);
        return Date.now() > loss.atMs + 4000",
    );
}

/// Waits until an element with these words is on the screen and uncovered, without scrolling.
#[track_caller]
fn sees_on_screen(page: &Browser, selector: &str, words: &str) {
    page.until(&format!(
        "const element = document.querySelector({}), box = element.getBoundingClientRect();
        const isInFront = (y) => element.contains(document.elementFromPoint(box.x + box.width / 2, y));
        return element.innerText.includes({}) && [box.top + 2, box.bottom - 2].every(isInFront)",
        json!(selector),
        json!(words)
    ));
}

/// Checks out, and asserts that a second tap at the same place would do nothing.
#[track_caller]
fn check_out_with_a_double_tap(page: &Browser) {
    page.until(
        "const {x, y, width, height} = find('button', 'Check out').getBoundingClientRect();
        const pay = document.querySelector('#pay');
        const seen = window.seen = {};
        new MutationObserver(() => {
            if (pay.hidden) return;
            seen.target ??= document.elementFromPoint(x + width / 2, y + height / 2).id;
            seen.shownAt ??= performance.now();
            if (!pay.disabled) seen.delayMs ??= String(Math.round(performance.now() - seen.shownAt));
        }).observe(pay, {attributes: true});
        return true",
    );
    check_out(page, "Reserved for you");
    assert_eq!(page.until("return seen.target"), "hint");

    // The observer runs only after the draw that starts the delay, so it measures a little less.
    let delay_ms: u64 = page.until("return seen.delayMs").parse().expect("a number");
    assert!(delay_ms >= 500, "Pay was enabled after {delay_ms} ms");
}

#[test]
fn on_a_phone_a_buyer_sees_her_cart_her_timer_and_each_order_with_its_refunds() {
    let Some((page, shop, _node)) = open_shop(390) else {
        return;
    };

    page.press("Add for ¥199.00: Wireless earbuds").press("Add for ¥29.00: Charging cable");
    sees_on_screen(page.reload(), "#checkout", "¥228.00");

    // At the end of the page too, the cart stays at the bottom of the screen. The second tap of a
    // double tap on Remove meets no enabled button.
    page.press("Add for ¥45.00: Mug").until("scrollTo(0, 1e5); return true");
    let enabled = page.until(
        "find('button', 'Remove Mug').click();
        return `${document.querySelectorAll('#checkout button:enabled').length} enabled`",
    );
    assert_eq!(enabled, "0 enabled");
    check_out_with_a_double_tap(&page);
    sees_on_screen(page.reload(), "#reserved", "Reserved for you");
    let (buyer, order) = buyer_and_order(&page);

    // The response to Pay is lost.
    page.until(
        "const send = fetch;
        return window.fetch = (url, options) => send(url, options)
            .then((response) => url.endsWith('/pay') ? Promise.reject() : response)",
    );
    sees_on_screen(page.press("Pay ¥228.00"), "#messages", "Your order is confirmed");
    page.does_not_see("We do not know yet").does_not_see("try again");

    // Her first order gets a refund while she is paying for a second one.
    check_out(page.press("Add for ¥45.00: Mug"), "Reserved for you");
    shop.call(&buyer, "POST", &format!("{order}/refund/cable"));
    let refund = "Refund for Charging cable: Our staff have taken these goods back.";
    sees_on_screen(&page, "#messages", refund);

    page.reload().sees("Waiting for your payment. 1 × Mug ¥45.00 Total ¥45.00");
    page.sees(&format!("Order {}", order.replace("orders/", &format!("{buyer}-"))));
    page.sees(&format!(
        "1 × Wireless earbuds (sale) ¥199.00 1 × Charging cable, you keep none ¥29.00 \
        Total ¥228.00 {refund} -¥29.00"
    ));
}

#[test]
fn the_cart_holds_what_it_shows_after_a_sell_out_a_removal_and_a_payment_in_another_tab() {
    let Some((page, shop, node)) = open_shop(1280) else {
        return;
    };

    for _ in 0..3 {
        page.press("Add for ¥199.00: Wireless earbuds");
    }
    page.sees("Your cart ¥199.00").sees("already has as many as one buyer can get");

    // Bob takes the last unit before her page learns of it.
    stop_polls(&page);
    node.grab("o-1", "bob").of("earbuds-sale", 1).granted_within(WITHIN);
    check_out(&page, "Sold out");
    resume_polls(&page);
    page.sees("The price is now ¥399.00, not ¥199.00").sees("Sold out");
    page.reload().sees("Wireless earbuds: Sold out.");
    page.sees("Your cart ¥399.00 1 × Wireless earbuds ¥399.00");

    // A removed product leaves her reservation, and does not come back.
    let speakers = node.promotion_by_id("speaker-sale");
    check_out_with_a_double_tap(page.press("Add for ¥329.00: Portable speaker"));
    assert_eq!(speakers.number("held"), 1);
    page.press("Back to the cart").sees("Cancel the order").press("Remove Portable speaker");
    assert!(comes_true(WITHIN, || speakers.number("held") == 0));
    page.reload().sees("Your cart ¥399.00");

    // She pays in another tab, and the provider's notice is late. Only the unpaid mug stays.
    page.press("Add for ¥45.00: Mug").sees("Your cart ¥444.00");
    let (buyer, order) = buyer_and_order(&page);
    let total = json!({"total_cents": 39_900});
    shop.send(&buyer, "POST", &format!("{order}/pay?notice=later"), &total);
    page.sees("We have received your payment").sees("Your cart ¥45.00");

    // Staff cancel her order, and the refusal of her next checkout is lost. Her cart stays.
    check_out(page.press("Add for ¥329.00: Portable speaker"), "Reserved for you");
    let (buyer, order) = buyer_and_order(page.press("Back to the cart"));
    let order_id = order.replace("orders/", &format!("{buyer}-"));
    node.post(&format!("/v1/orders/{order_id}/cancel"), &json!({"reason": "user"})).expect(200);
    page.until(
        "const send = fetch;
        return window.fetch = (url, options) => send(url, options)
            .then((response) => options?.method === 'PUT' ? Promise.reject() : response)",
    );
    page.until(
        "if (front.innerText.includes('Your order is cancelled')) return true;
        find('button', 'Check out').click()",
    );
    page.reload().sees("Your cart ¥374.00").press("Remove Portable speaker");
    assert_ne!(buyer_and_order(&page).1, order);

    // Removing the last reserved product cancels the order.
    check_out(&page, "Reserved for you");
    page.press("Back to the cart").press("Remove Mug").sees("Your order is cancelled");
    page.reload().sees("Your cart Empty");
}

#[test]
fn a_refused_checkout_changes_the_cart_or_names_the_product_until_that_is_no_longer_true() {
    let Some((page, _shop, node)) = open_shop(1280) else {
        return;
    };
    let pool = node.promotion("pool").quantity(1).channels(&["web"]).create();
    for sku in ["cable", "mug"] {
        let sale = node.promotion(sku).with("sku_ids", json!([sku])).channels(&["web"]);
        sale.price(2900, 1000).pools(&["pool"]).create();
    }

    // Two members of a pool want its last unit. The next checkout succeeds.
    page.press("Add for ¥10.00: Charging cable").press("Add for ¥10.00: Mug");
    check_out(&page, "Mug: The sale had too few units for your whole cart");
    page.sees("The price is now ¥45.00, not ¥10.00").sees("Your cart ¥55.00");
    page.does_not_see("reduced your cart").does_not_see("Sold out");
    wait_until_the_view_is_newer_than_the_refusal(&page);
    check_out(page.sees("Your cart ¥55.00"), "Pay ¥55.00");

    // Without the cable, the mug gets that unit.
    page.press("Back to the cart").press("Remove Charging cable").sees("Your cart ¥10.00");
    page.press("Cancel the order").sees("Your cart Empty");

    // Goods that are sold only through a sale have no usual price to fall back on.
    let shared = node.promotion("shared").quantity(1).channels(&["web"]).price(2900, 1500);
    shared.with("sku_ids", json!(["lamp", "sneakers"])).create();
    page.press("Add for ¥15.00: Desk lamp").press("Add for ¥15.00: Limited sneakers");
    check_out(&page, "Limited sneakers: The sale had too few units for your whole cart");
    page.sees("or wait for a sale").sees("1 × Limited sneakers, not available now");
    page.sees("Your cart ¥15.00").does_not_see("The price is now");
    page.press("Remove Desk lamp").sees("1 × Limited sneakers (sale) ¥15.00");
    page.does_not_see("or wait for a sale").press("Remove Limited sneakers");

    // A limit names the products of its pool, but not the others.
    pool.patch(&json!({"add_quantity": 8, "limits": {"per_order": 1}})).expect(200);
    page.press("Add for ¥199.00: Wireless earbuds");
    page.press("Add for ¥10.00: Mug").press("Add for ¥10.00: Mug");
    check_out(&page, "Mug: Your cart exceeded the sale's limit of 1 per order. Please remove it");
    page.does_not_see("Wireless earbuds:");
    pool.patch(&json!({"limits": {"per_order": null, "per_ip": 1}})).expect(200);
    check_out(&page, "Mug: Your network would have exceeded the sale's limit per IP address");

    // She loses the race for the earbuds, and then the winner gives them back.
    page.press("Remove Mug");
    stop_polls(&page);
    node.grab("o-1", "bob").of("earbuds-sale", 1).granted_within(WITHIN);
    check_out(&page, "Wireless earbuds: Sold out.");
    resume_polls(&page);
    wait_until_the_view_is_newer_than_the_refusal(&page);
    page.sees("Wireless earbuds: Sold out.").sees("Your cart ¥399.00");

    // Meanwhile, a dearer sale has units.
    let dearer = node.promotion("dearer").with("sku_ids", json!(["earbuds"])).channels(&["web"]);
    dearer.quantity(1).price(39_900, 29_900).create();
    page.sees("Your cart ¥299.00").sees("moved it to another sale").does_not_see("Sold out");
    node.order("o-1").cancel("user").expect(200);
    page.sees("Your cart ¥199.00")
        .does_not_see("another sale")
        .does_not_see("Sold out")
        .does_not_see("The price is now");

    // One sale is called off before her payment, and the other one after it.
    check_out(page.press("Add for ¥329.00: Portable speaker"), "Reserved for you");
    node.promotion_by_id("speaker-sale").call_off(false).expect(200);
    page.press("Pay ¥528.00").sees("Portable speaker: These goods were no longer reserved");
    node.promotion_by_id("earbuds-sale").call_off(true).expect(200);
    page.sees("Wireless earbuds: Our staff have cancelled this purchase.");
    page.does_not_see("taken these goods back").does_not_see("We could not complete");
}

#[test]
fn on_a_phone_in_landscape_a_refusal_stays_in_view_and_the_buttons_suit_a_finger() {
    let Some((page, _shop, node)) = open_shop(390) else {
        return;
    };
    page.press("Add for ¥199.00: Wireless earbuds").press("Add for ¥329.00: Portable speaker");
    page.press("Add for ¥29.00: Charging cable").press("Add for ¥45.00: Mug");
    page.press("Add for ¥249.00: Desk lamp");
    stop_polls(&page);
    node.grab("o-1", "bob").of("earbuds-sale", 1).granted_within(WITHIN);
    check_out(&page, "Sold out");
    resume_polls(&page);
    page.sees("The price is now");

    let screens = [(667, 375), (844, 390), (390, 664)];
    for (width, height) in screens {
        page.set_size(width, height);
        sees_on_screen(&page, "#messages", "Sold out");
        sees_on_screen(&page, "#buy", "Check out");
    }

    check_out(&page, "Reserved for you");
    for (width, height) in screens {
        page.set_size(width, height);
        for (selector, words) in [("#pay", "Pay"), ("#cancel", "Cancel"), ("#back", "Back")] {
            sees_on_screen(&page, selector, words);
        }
        page.until(
            "const box = (id) => document.getElementById(id).getBoundingClientRect();
            return [box('cancel'), box('back')]
                .every(({height, top}) => height >= 44 && top - box('pay').bottom >= 16)",
        );
    }
}

/// Makes the page's next request to this path hang, as on a lost connection, until it is aborted.
fn stall_once(page: &Browser, path: &str) {
    page.until(&format!(
        "const send = fetch;
        return window.fetch = (url, options) => {{
            if (!url.endsWith('{path}')) return send(url, options);
            window.fetch = send;
            return new Promise((_, reject) => options?.signal?.addEventListener('abort', reject));
        }}"
    ));
}

#[test]
fn a_request_that_hangs_ends_with_a_message_and_the_page_catches_up() {
    let Some((page, _shop, node)) = open_shop(1280) else {
        return;
    };
    let speakers = node.promotion_by_id("speaker-sale");

    page.until(
        "const outage = document.querySelector('#outage');
        new MutationObserver(() => window.outageText ||= !outage.hidden && outage.textContent)
            .observe(outage, {attributes: true});
        return true",
    );
    stall_once(&page, "api/page");
    assert!(page.until("return window.outageText").contains("The shop is not responding"));

    check_out(page.press("Add for ¥199.00: Wireless earbuds"), "Reserved for you");
    stall_once(&page, "/pay");
    page.press("Pay ¥199.00");
    speakers.stop().expect(200);
    page.sees("We do not know yet whether your payment has arrived").sees("Not on sale right now");
    page.press("Pay ¥199.00").sees("Your order is confirmed").does_not_see("We do not know yet");
}

#[test]
fn a_stalled_pay_does_not_charge_the_larger_cart_of_her_next_checkout() {
    let Some((page, _shop, _node)) = open_shop(1280) else {
        return;
    };
    check_out(page.press("Add for ¥29.00: Charging cable"), "Reserved for you");
    page.until(
        "const send = fetch;
        return window.fetch = (url, options) => {
            if (!url.endsWith('/pay')) return send(url, options);
            window.fetch = send;
            window.deliverPay = () => send(url, {...options, signal: null});
            return Promise.reject();
        }",
    );
    page.press("Pay ¥29.00").sees("We do not know yet").press("Back to the cart");
    check_out(page.press("Add for ¥199.00: Wireless earbuds"), "Pay ¥228.00");

    page.until(
        "deliverPay().then(async (response) => window.late = await response.text()); return true",
    );
    let late = page.until("return window.late");
    assert!(late.contains("total_changed"), "{late}");
    page.press("Pay ¥228.00").sees("Your order is confirmed");
}

#[test]
fn the_doubt_about_a_payment_ends_with_its_reservation() {
    let Some((page, _shop, _node)) = open_shop(1280) else {
        return;
    };
    check_out(page.press("Add for ¥199.00: Wireless earbuds"), "Reserved for you");
    page.until(
        "const send = fetch;
        return window.fetch = async (url, options) => {
            if (url.endsWith('/pay')) throw new Error('lost');
            const response = await send(url, options);
            if (!window.hasExpired) return response;

            const page = await response.json();
            for (const order of page.orders) Object.assign(order, {state: 'returned', reason: 'expired'});
            return Response.json(page);
        }",
    );
    page.press("Pay ¥199.00").sees("We do not know yet whether your payment has arrived");

    page.until("return window.hasExpired = true");
    page.sees("Your reservation has expired").does_not_see("We do not know yet");
}

#[test]
fn a_shelf_shows_only_free_units_and_its_own_end_and_a_double_tap_removes_nothing() {
    let Some((page, _shop, node)) = open_shop(390) else {
        return;
    };

    let enabled = page.until(
        "const add = find('button', 'Add for ¥45.00: Mug');
        scrollBy(0, add.getBoundingClientRect().bottom - document.querySelector('#dock').offsetTop);
        add.click();
        return `${document.querySelectorAll('#checkout button:enabled').length} enabled`",
    );
    assert_eq!(enabled, "0 enabled");

    let sale = node.promotion("cable").with("sku_ids", json!(["cable"])).channels(&["web"]);
    let list = json!({"max": 10, "strict": true});
    sale.quantity(4).price(2900, 1000).with("waiting_list", list).create();
    page.sees("4 of 4 left While stock lasts").sees("Limit 1 per buyer Ends in");
    page.until("return !document.querySelector('#running .clock').textContent");

    node.grab("o-1", "ann").of("cable", 2).channel("web").granted();
    assert_eq!(node.grab("o-2", "bob").of("cable", 3).channel("web").waits(), Some(1));
    page.sees("0 of 4 left The sale has sold out");
}

#[test]
fn a_member_of_a_stopped_pool_shows_no_units_and_leaves_the_sale_with_the_call_off() {
    let Some((page, _shop, node)) = open_shop(1280) else {
        return;
    };
    let pool = node.promotion("pool").quantity(8).channels(&["web"]).create();
    let member = node.promotion("mug").with("sku_ids", json!(["mug"])).channels(&["web"]);
    member.quantity(8).price(4500, 1000).pools(&["pool"]).create();
    page.sees("8 of 8 left");

    pool.stop().expect(200);
    page.sees("Mug ¥45.00 Not on sale right now").does_not_see("of 8 left");

    pool.call_off(false).expect(200);
    page.until("return Boolean(document.querySelector('#everyday #product-mug'))");
    page.does_not_see("Not on sale right now").does_not_see("of 8 left");
}

#[test]
fn the_page_shows_every_currency_with_the_decimals_that_qiang_uses() {
    const SCRIPT: &str = r#"
        import assert from "node:assert/strict";
        import { money } from "./examples/shop/static/display.js";
        import { CURRENCIES } from "./server/console/base/currencies.js";

        const amounts = { 0: "1,234,567", 2: "12,345.67", 3: "1,234.567" };
        const endingInZero = { 0: "1,234,550", 2: "12,345.50", 3: "1,234.550" };
        for (const [decimals, codes] of Object.entries(CURRENCIES)) {
          for (const code of codes.split(/\s+/)) {
            assert.equal(money(1234567, code).match(/\d.*/)[0], amounts[decimals], code);
            assert.equal(money(1234550, code).match(/\d.*/)[0], endingInZero[decimals], code);
          }
        }
        console.log(money(9900000, "IDR"));
    "#;

    if Command::new("node").arg("--version").output().is_err() {
        return skip_missing("npm");
    }
    let shown =
        run(Command::new("node").args(["--input-type=module", "-e", SCRIPT]).current_dir(ROOT));
    assert_eq!(shown.ok(), "Rp\u{a0}99,000\n");
}

#[test]
fn every_refusal_and_every_refund_has_a_sentence() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    run_within(&mut python("tests/shops/codes.py"), STARTS_WITHIN).ok();
}

#[test]
fn a_buyer_waits_for_the_start_and_then_abandons_cancels_and_pays_an_order() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    let Some(page) = Browser::with_language("en") else {
        return;
    };
    let _permit = ClusterPermit::acquire();
    let port = free_port_range(4);
    let demo_port = format!("--demo-port={port}");
    let terms = ["--units=2", "--starts-in=3600", "--pay-within=600"];
    let mut shop = Shop::start(&[&[demo_port.as_str()], &terms[..]].concat());
    let qiang = Client::new(&format!("127.0.0.1:{}", port + 3));
    let earbuds = qiang.promotion_by_id("earbuds-sale");
    // The console must outlive the leader, which is node 1.
    assert_eq!(shop.printed("console:"), format!("http://127.0.0.1:{}/console", port + 3));

    let on_sale = "Add for ¥199.00: Wireless earbuds";
    let left = |units: u32| format!("Wireless earbuds ¥199.00 ¥399.00 50% off {units} of 2 left");

    page.visit(&shop.url()).sees("Starts in 00:5");
    page.sees(&format!("{} Limit 1 per buyer Add for ¥399.00", left(2)));
    page.does_not_see("¥999.00");
    for id in ["earbuds-sale", "speaker-sale"] {
        let sale = qiang.promotion_by_id(id);
        sale.patch(&json!({"starts_at": null})).expect(200);
    }
    page.sees("Ends in").sees("Smartwatch ¥999.00 ¥1,299.00");

    let pay_within = |ms: u32| earbuds.patch(&json!({"payment_timeout_ms": ms}));
    pay_within(1000).expect(200);
    check_out(page.press(on_sale), "Your reservation has expired");
    // The payment page ends before the hold. The goods are back in the cart, with the same order.
    assert!(comes_true(WITHIN, || earbuds.number("returned") == 1));
    page.sees(&left(2)).sees("Your cart ¥199.00");
    pay_within(600_000).expect(200);

    check_out(page.press(on_sale), "Reserved for you");
    page.sees(&left(1)).press("Cancel the order");
    page.sees("Your order is cancelled").sees(&left(2));

    check_out(page.press(on_sale), "Reserved for you");
    // A refusal for the speaker's outdated price leaves the held earbuds at theirs.
    let costs = |cents: u32| {
        let price = json!({"promotion_cents": cents, "original_cents": 39_900, "currency": "CNY"});
        earbuds.patch(&json!({"price": price})).expect(200);
    };
    costs(29_900);
    page.press("Back to the cart").until(&format!(
        "const cart = JSON.parse(localStorage.cart);
        cart.lines[1] = {{...{}, keepsSale: true}};
        return localStorage.cart = JSON.stringify(cart)",
        line("speaker", 100, Some("speaker-sale"))
    ));
    check_out(page.reload().sees("Add for ¥299.00"), "Portable speaker: The price has changed");
    page.sees("Your cart ¥528.00");
    costs(19_900);
    page.reload().press("Remove Portable speaker");
    page.sees(&left(1)).press("Add for ¥29.00: Charging cable");
    check_out(&page, "Reserved for you");
    page.reload();
    let leader = shop.printed("node 1 has pid").parse().ok();
    let leader = leader.and_then(Pid::from_raw).expect("a process id");
    kill_process(leader, Signal::KILL).expect("a signal reaches the node");
    page.press("Pay ¥228.00").sees("Your order is confirmed");
    check_out(
        page.press(on_sale),
        "Wireless earbuds: You would have exceeded the sale's limit per buyer",
    );

    qiang.grab("o-1", "bob").of("earbuds-sale", 1).granted_within(WITHIN);
    page.sees("Wireless earbuds ¥399.00 0 of 2 left The sale has sold out Add for ¥399.00");
    page.sees("The price is now ¥399.00, not ¥199.00").sees("Your cart ¥399.00");
    page.does_not_see("limit per buyer");
    let counters = ["granted", "returned", "confirmed"].map(|name| earbuds.number(name));
    assert_eq!(counters, [4, 2, 1]);

    // She pays for a speaker whose sale was called off meanwhile, and learns why it is refunded.
    page.press("Add for ¥329.00: Portable speaker");
    check_out(&page, "Reserved for you");
    let speakers = qiang.promotion_by_id("speaker-sale");
    speakers.call_off(false).expect(200);
    page.press("Pay ¥728.00").sees("We have refunded ¥329.00");
    page.sees("Portable speaker: Your reservation was cancelled before your payment arrived.");

    kill_process(Pid::from_child(&shop.child), Signal::TERM).expect("a signal reaches the shop");
    assert!(comes_true(WITHIN, || !shop.is_running()), "{}", shop.log());
    let node_4 = std::net::TcpStream::connect(qiang.address());
    assert!(node_4.is_err(), "the cluster outlived the shop");
}

#[test]
fn after_a_crash_the_shop_settles_payments_and_catches_up_with_the_feed() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    let mut node = Node::start();
    let database = tempfile::tempdir().expect("a temporary directory");
    let arguments = [
        format!("--qiang=http://{}", node.http_address()),
        format!("--database={}/shop.db", database.path().display()),
    ];
    let terms = ["--units=2", "--stock=2", "--starts-in=0", "--pay-within=600"];
    let earbuds = [line("earbuds", 19_900, Some("earbuds-sale"))];
    let arguments = [&[arguments[0].as_str(), &arguments[1]], &terms[..]].concat();
    let shop = Shop::start(&arguments);
    for buyer in ["ann", "ann", "bob"] {
        assert_eq!(shop.buy(buyer, 1, &earbuds)["state"], "held");
    }
    assert_eq!(node.promotion_by_id("earbuds-sale").number("granted"), 2);
    let foreign = shop.pay("eve", 1, 19_900);
    assert_eq!(foreign["code"], "order_not_found");
    assert_eq!(shop.call("ann", "POST", "orders/1/pay")["code"], "invalid_total");

    // The promotion now offers a unit that the warehouse does not have.
    let more = json!({"add_quantity": 1});
    node.promotion_by_id("earbuds-sale").patch(&more).expect(200);
    assert_eq!(shop.buy("cat", 1, &earbuds)["code"], "out_of_stock");
    // The checkout has left the sale alone, and staff correct it.
    let sale = node.promotion_by_id("earbuds-sale");
    assert_eq!([sale.number("granted"), sale.remaining()], [2, 1]);
    sale.patch(&json!({"add_quantity": -1})).expect(200);

    // Both buyers pay while qiang is down. The shop crashes, and bob's order ends meanwhile.
    node.kill();
    for buyer in ["ann", "bob"] {
        assert_eq!(shop.pay(buyer, 1, 19_900)["payment"], "paid");
    }
    drop(shop);
    node.restart();
    node.order("bob-1").cancel("user").expect(200);

    let shop = Shop::start(&arguments);
    shop.wait_for_order("ann", "confirmed", "paid");
    shop.wait_for_order("bob", "returned", "refunded");
    assert_eq!(node.order("ann-1").state(), "confirmed");
    // The warehouse has got back bob's unit, and none for cat's order.
    assert_eq!(shop.buy("dan", 1, &earbuds)["state"], "held");
    assert_eq!(shop.buy("eve", 1, &earbuds)["code"], "out_of_stock");
    assert_eq!(node.promotion_by_id("earbuds-sale").remaining(), 0);

    // qiang gives no reason for an order that looks as if an earlier settle had cancelled it.
    node.order("dan-1").cancel("downstream").expect(200);
    shop.pay("dan", 1, 19_900);
    shop.wait_for_order("dan", "returned", "refunded");
    for (buyer, reason, sentence) in [
        ("bob", "order_cancelled", "Your reservation was cancelled before your payment arrived."),
        ("dan", "unknown", "We could not complete this purchase."),
    ] {
        let refund = json!({
            "sku": "earbuds", "title": "Wireless earbuds", "cents": 19_900, "reason": reason,
            "sentence": sentence,
        });
        assert_eq!(shop.latest_order(buyer)["refunds"], json!([refund]));
    }

    let refund = json!({"reason": "user", "refund": true});
    node.order("ann-1").cancel_with(&refund).expect(200);
    shop.wait_for_order("ann", "returned", "refunded");
}

#[test]
fn the_shop_charges_only_the_prices_that_it_has_shown() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    let mut node = Node::start();
    let url = format!("--qiang=http://{}", node.http_address());
    let shop = Shop::start(&[&url, "--starts-in=0", "--stock=1"]);
    let sale = node.promotion_by_id("earbuds-sale");
    let price = json!({"original_cents": 39_900, "promotion_cents": 24_900, "currency": "CNY"});
    sale.patch(&json!({"price": price})).expect(200);
    let wrong_lines = [
        (line("earbuds", 19_900, Some("earbuds-sale")), "price_changed"),
        (line("smartwatch", 24_900, Some("earbuds-sale")), "sku_mismatch"),
        (line("mug", 1, None), "price_changed"),
    ];
    for (key, (wrong, code)) in (1..).zip(wrong_lines) {
        assert_eq!(shop.buy("ann", key, &[wrong])["code"], code);
    }
    assert_eq!(shop.buy("ann", 4, &[json!({})])["code"], "invalid_cart");
    assert_eq!(sale.remaining(), 5);
    let mug = [line("mug", 4_500, None)];
    let cart = [line("earbuds", 24_900, Some("earbuds-sale")), mug[0].clone()];
    assert_eq!(shop.buy("ann", 5, &cart)["total_cents"], 29_400);
    assert_eq!(shop.buy("bob", 1, &mug)["code"], "out_of_stock");
    // A cancelled order does not use up the buyer's limit.
    for key in 5..10 {
        shop.call("ann", "POST", &format!("orders/{key}/cancel"));
        assert_eq!(shop.buy("ann", key + 1, &cart)["state"], "held");
    }
    shop.call("ann", "POST", "orders/10/cancel");
    shop.wait_for_order("ann", "returned", "none");

    // Without qiang, the page keeps its prices, and ordinary goods still sell.
    wait_until(WITHIN, "the page has the new price", || {
        let product = shop.call("bob", "GET", "page")["products"][0].take();
        (product["price_cents"] == 24_900).then_some(()).ok_or(product.to_string())
    });
    node.kill();
    let page = wait_until(WITHIN, "the page is stale", || {
        let page = shop.call("bob", "GET", "page");
        (page["stale"] == true).then(|| page.clone()).ok_or(page.to_string())
    });
    assert_eq!(page["products"][0]["price_cents"], 24_900);
    assert_eq!(page["products"][0]["buyable"], false);
    assert_eq!(shop.buy("bob", 2, &mug)["state"], "held");
    shop.pay("bob", 2, 4_500);
    shop.wait_for_order("bob", "confirmed", "paid");
}

#[test]
fn the_books_agree_after_scenarios_with_kills_of_the_shop_and_the_leader() {
    if !has_python_venv() {
        return skip_missing("python3-venv");
    }
    let _permit = ClusterPermit::acquire();
    let mut command = python("tests/shops/run.py");
    command.args(["shop", "--quick", &format!("--port={}", free_port_range(5))]);
    command.env("QIANG_BINARY", binary()).env("QIANG_STORAGE__WAL_WARM_BYTES", "1048576");
    let run = run_within(&mut command, STARTS_WITHIN);
    assert_eq!(run.code, Some(0), "{}\n{}", run.stdout, run.stderr);
}
