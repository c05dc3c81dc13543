<?php

/**
 * A shop with a "Buy now" button, whose orders never change. It needs PHP 8.1 with curl, APCu and PDO.
 *
 * docs/guides/checkout.md explains its steps, and docs/guides/checkout-php.md says how to set it up and call it.
 * examples/java/schema.sql has its tables. A sale must have one SKU and a price, and no limit by card.
 *
 * Step 7 also needs a table of payment pages, and a job that asks about them. Add both for your payment provider.
 */

declare(strict_types=1);

const CHANNEL = 'web';
const CURRENCY = 'CNY';
// How often one click may reserve: under number 0, a lost attempt's number and a new one, and after a lost race.
const ROUNDS_MAX = 4;
// The longest delay from a payment to its `settle`.
const SETTLE_MARGIN_S = 120;
// This must exceed the payment provider's shortest deadline.
const TIME_TO_PAY_MIN_S = 120;
// How long the timer waits for a late notice. This is the shop's choice: providers retry for one to three days.
const NOTICE_DELAY_MAX_S = 3600;
// How often product pages may read a sale's stock, and report that it is missing.
const STOCK_READ_INTERVAL_MS = 1000;
const STOCK_ERROR_INTERVAL_MS = 60_000;
// This only clears the entries of old sales from APCu.
const STOCK_CACHE_TTL_S = 86_400;

// Requests to qiang.

/**
 * Returns the response, which may be a refusal. Throws after any other failure.
 *
 * These requests are safe to retry, so it tries one node after another. A frozen node costs a timeout, so nodes that
 * have just failed come last.
 */
function qiang(string $path, ?array $body, int $timeoutMs): array
{
    static $failedAt = [];
    $failedAt = apcu_fetch('qiang:failed') ?: $failedAt;
    $nodes = explode(',', getenv('SHOP_QIANG_NODES'));
    usort($nodes, fn (string $a, string $b): int => ($failedAt[$a] ?? 0) <=> ($failedAt[$b] ?? 0));

    $token = getenv('QIANG_TOKEN');
    $options = [
        CURLOPT_HTTPHEADER => $token ? ["Authorization: Bearer $token"] : [],
        // This includes the TLS handshake, which a frozen node never completes.
        CURLOPT_CONNECTTIMEOUT_MS => 500,
        CURLOPT_NOSIGNAL => true,
        CURLOPT_RETURNTRANSFER => true,
    ];
    $options += getenv('QIANG_CA') ? [CURLOPT_CAINFO => getenv('QIANG_CA')] : [];
    $options += $body ? [CURLOPT_POSTFIELDS => json_encode($body, JSON_THROW_ON_ERROR)] : [];

    $deadlineMs = now_ms() + $timeoutMs;
    $leftMs = $timeoutMs;
    foreach ($nodes as $node) {
        $curl = curl_init($node . $path);
        // One node gets at most half of the time.
        curl_setopt_array($curl, $options + [CURLOPT_TIMEOUT_MS => min($leftMs, intdiv($timeoutMs, 2))]);
        $text = curl_exec($curl) ?: curl_error($curl);
        $status = curl_getinfo($curl, CURLINFO_RESPONSE_CODE);
        $result = json_decode($text, true);

        $isRefusal = isset($result['code'])
            && (in_array($status, [404, 409, 422]) || $result['code'] === 'rate_limited');
        // A stale list comes from a node that has lost the leader.
        if ($isRefusal || ($status === 200 && is_array($result) && empty($result['stale']))) {
            return $result;
        }
        if ($status >= 400 && $status < 500) {
            break;
        }

        $failedAt[$node] = now_ms();
        apcu_store('qiang:failed', $failedAt, 60);
        if (($leftMs = $deadlineMs - now_ms()) <= 0) {
            break;
        }
    }
    throw new RuntimeException("qiang: $path failed: " . substr($text, 0, 1000), $status);
}

function now_ms(): int
{
    return intdiv(hrtime(true), 1_000_000);
}

// Product pages.

/**
 * Returns the sales of each SKU, or null for each if they are unknown. Call it once for each page.
 *
 * If every page asked qiang, all would hang in an outage. So one request refreshes APCu each second.
 */
function sales(array $skus): array
{
    if (!function_exists('apcu_enabled') || !apcu_enabled()) {
        throw new RuntimeException('qiang: the price cache needs APCu. Install it, or set apc.enable_cli=1');
    }

    $list = apcu_fetch('qiang:sales');
    if ((!$list || now_ms() - $list['read_ms'] >= 1000) && apcu_add('qiang:refreshing', true, 2)) {
        try {
            if (!apcu_store('qiang:sales', $list = read_sales())) {
                throw new RuntimeException('qiang: cannot store the list of sales in APCu. Raise apc.shm_size');
            }
            apcu_delete('qiang:refreshing');
        } catch (RuntimeException $error) {
            // The lock stays until it expires, so that an outage delays few requests.
            error_log($error->getMessage());
        }
    }
    if (!$list && !($list = wait_for_first_list())) {
        return array_fill_keys($skus, null);
    }

    $ageMs = now_ms() - $list['read_ms'];
    $unavailable = ['buyable' => false, 'reason' => 'unavailable', 'waiting_list_open' => false];
    $found = array_fill_keys($skus, []);
    foreach ($skus as $sku) {
        foreach ($list['by_sku'][$sku] ?? [] as $index) {
            $sale = $list['sales'][$index];
            if (!$sale['ends_at'] || strtotime($sale['ends_at']) > $list['server_time'] + $ageMs / 1000) {
                $found[$sku][] = $ageMs < 5000 ? $sale : $unavailable + $sale;
            }
        }
    }
    return $found;
}

function wait_for_first_list(): array|false
{
    apcu_add('qiang:started_ms', now_ms());
    while (!($list = apcu_fetch('qiang:sales')) && now_ms() - apcu_fetch('qiang:started_ms') < 1000) {
        usleep(10_000);
    }
    return $list;
}

function read_sales(): array
{
    $sales = [];
    $bySku = [];
    $query = ['all' => 'true', 'current' => 'true', 'channel' => CHANNEL];
    do {
        $page = qiang('/v1/availability/list?' . http_build_query($query), null, 1000);
        foreach ($page['promotions'] as $sale) {
            foreach ($sale['sku_ids'] as $sku) {
                $bySku[$sku][] = count($sales);
            }
            unset($sale['sku_ids']);
            $sales[] = $sale;
        }
    } while (($query['after'] = $page['next']) !== null);

    $serverTime = strtotime($page['server_time']);
    return ['sales' => $sales, 'by_sku' => $bySku, 'server_time' => $serverTime, 'read_ms' => now_ms()];
}

/**
 * Step 2. Takes the SKU's entry of `sales`, and returns the unit price of each sale that gets a button.
 * A sold-out sale may hold her own units.
 */
function offers(string $sku, ?array $sales): array
{
    $prices = [];
    foreach ($sales ?? [] as $sale) {
        $isRunning = $sale['buyable'] || $sale['reason'] === 'sold_out';
        if ($isRunning && $sale['currency'] === CURRENCY && has_units($sale['promotion_id'], $sku, $sale['buyable'])) {
            $prices[$sale['promotion_id']] = $sale['price']['promotion_cents'];
        }
    }
    return $prices;
}

/** One request in each second reads the sale's stock, and the others use the value in APCu. */
function has_units(string $saleId, string $sku, bool $isBuyable): bool
{
    $key = "qiang:stock:$saleId\n$sku";
    if (is_due(STOCK_READ_INTERVAL_MS, "$key\nread")) {
        $units = units_set_aside($saleId, $sku);
        apcu_store($key, $units, STOCK_CACHE_TTL_S);
        if ($isBuyable && $units === 0 && is_due(STOCK_ERROR_INTERVAL_MS, "$key\nerror")) {
            error_log("qiang: cannot offer the sale $saleId: it is on sale, but no units of $sku are set aside");
        }
    }

    // Until the first read ends, this fetches false, and shows the button. `buy` checks the stock itself.
    return apcu_fetch($key) !== 0;
}

/** Returns true once in each interval, to only one request. */
function is_due(int $intervalMs, string $key): bool
{
    // APCu counts whole seconds, so a TTL of 1 would last for up to 2.
    $dueAtMs = apcu_fetch($key);
    if ($dueAtMs === false) {
        return apcu_add($key, now_ms() + $intervalMs, STOCK_CACHE_TTL_S);
    }
    return now_ms() >= $dueAtMs && apcu_cas($key, $dueAtMs, now_ms() + $intervalMs);
}

// What a buyer does.

/**
 * Steps 3 and 4. The buttons "Buy now" and "Try again". The last four arguments come from the form.
 *
 * Call it outside any transaction. In MySQL, a transaction keeps reading its first snapshot, so a double click would
 * not see her other order.
 */
function buy(string $pin, string $ip, string $saleId, string $sku, int $quantity, int $unitCents): array
{
    if (!is_valid_form($saleId, $sku, $quantity, $unitCents)) {
        return ['code' => 'invalid_request'];
    }
    $form = ['pin' => $pin, 'sale_id' => $saleId, 'sku' => $sku, 'quantity' => $quantity, 'unit_cents' => $unitCents];

    // Number 0 needs no query, so a buyer who has had no order in this sale is refused without one.
    $number = 0;
    for ($round = 0; $round < ROUNDS_MAX; $round++) {
        // Point 1. A refusal with `order` does not end the click, because her next number may succeed.
        $order = numbered($form, $number);
        $result = reserve($order, $ip, revision: 1);
        if (isset($result['code']) && !isset($result['order'])) {
            return $result;
        }

        // Point 2. qiang has an order under this number, so use the number up. Store the order only if she may pay.
        $counter = used_numbers($form);
        if ($counter === $number) {
            $mayPay = !isset($result['code']) && !find_objection($form);
            $isFirst = use_up($order, $number, storesOrder: $mayPay);
            if ($isFirst && $mayPay) {
                return $result;
            }
            // Never assume `$number + 1`. Only a read that shows the new counter also shows another click's order.
            $counter = used_numbers($form);
        }

        // Point 3. Only a number below the counter is used up. Another click may still store an order under others.
        foreach (array_unique([$number, $counter - 1]) as $candidate) {
            if ($candidate >= 0 && $candidate < $counter) {
                cancel_stray_hold($form, $candidate);
            }
        }

        // Point 4.
        if ($objection = find_objection($form)) {
            return $objection;
        }
        $number = $counter;
    }
    return ['code' => 'try_again'];
}

/** A form beyond qiang's limits would get status 400, so anyone could fill the log with errors. */
function is_valid_form(string $saleId, string $sku, int $quantity, int $unitCents): bool
{
    $isQuantityValid = $quantity >= 1 && $quantity < 2 ** 31;
    $isTotalValid = $isQuantityValid && $unitCents >= 0 && $unitCents <= intdiv(2 ** 53 - 1, $quantity);
    return $isTotalValid && is_id($saleId) && is_id($sku);
}

/** qiang's ids are UTF-8 without control characters, line breaks or outer whitespace, and are not `.` or `..`. */
function is_id(string $text): bool
{
    return strlen($text) <= 128 && preg_match('/^(?!\p{Z}|\.\.?$)[^\p{Cc}\p{Zl}\p{Zp}]+(?<!\p{Z})\z/u', $text) === 1;
}

/** Call it after reading her counter. In the opposite order, a double click could store two orders. */
function find_objection(array $form): ?array
{
    $unpaid = "SELECT order_id FROM orders WHERE state = 'unpaid' AND sale_id = ? AND pin = ?";
    $orderId = sql($unpaid, $form['sale_id'], $form['pin'])->fetchColumn();
    return $orderId === false ? check_stock($form) : ['code' => 'unpaid_order', 'order_id' => $orderId];
}

/** The number is used up, so it never gets an order later. qiang refuses to cancel a sold order. */
function cancel_stray_hold(array $form, int $number): void
{
    $orderId = numbered($form, $number)['order_id'];
    if (!sql("SELECT 1 FROM orders WHERE order_id = ? AND state IN ('unpaid', 'paid')", $orderId)->fetch()) {
        qiang("/v1/orders/$orderId/cancel", ['reason' => 'downstream'], 2000);
    }
}

/** Step 5. The button "Pay". A higher revision holds an expired order again. */
function pay(string $pin, string $ip, string $orderId): array
{
    $order = unpaid_order($pin, $orderId);
    if (!$order) {
        return ['code' => 'not_unpaid'];
    }
    return check_stock($order) ?? reserve($order, $ip, revision: (int) (microtime(true) * 1e6));
}

/** Step 5. The button "Cancel". Staff pass `downstream`. Returns false if the order is no longer unpaid. */
function cancel(string $pin, string $orderId, string $reason = 'user'): bool
{
    if (!unpaid_order($pin, $orderId)) {
        return false;
    }

    // qiang comes first, so after a failure her next click still finds the order.
    qiang("/v1/orders/$orderId/cancel", ['reason' => $reason], 2000);

    // If this changes the order, give its coupon and ordinary goods back in the same transaction.
    $cancel = "UPDATE orders SET state = 'cancelled' WHERE order_id = ? AND state = 'unpaid'";
    return sql($cancel, $orderId)->rowCount() > 0;
}

/**
 * Step 5. For an order that locks a coupon or ordinary goods. Your timer repeats this until the order is no longer
 * `unpaid`. Pause the timer while your webhook is down.
 */
function cancel_if_expired(string $pin, string $orderId): bool
{
    // The order's age says nothing, because Pay and a hold of expiry both move its deadline.
    $order = qiang('/v1/orders/' . rawurlencode($orderId), null, 6000);
    $isOver = isset($order['code'])
        ? $order['code'] === 'order_not_found'
        : $order['state'] === 'returned' && time() > strtotime($order['closed_at']) + NOTICE_DELAY_MAX_S;
    return $isOver && cancel($pin, $orderId, 'downstream');
}

/** Steps 4 and 6. Returns a payment page, or a refusal, which has a `code`. */
function reserve(array $order, string $ip, int $revision): array
{
    $cents = $order['quantity'] * $order['unit_cents'];
    $result = qiang('/v1/grabs', [
        'order_id' => $order['order_id'], 'pin' => $order['pin'], 'ip' => $ip, 'channel' => CHANNEL,
        'replace' => true, 'revision' => $revision,
        'items' => [['promotion_id' => $order['sale_id'], 'sku_ids' => [$order['sku']],
            'quantity' => $order['quantity'], 'total_cents' => $cents, 'currency' => CURRENCY]],
    ], 2000);
    if (isset($result['code'])) {
        return empty($result['sold_out']) ? $result : ['code' => 'sold_out'] + $result;
    }

    $safe = strtotime($result['pay_by']) - SETTLE_MARGIN_S;
    $deadline = max($safe, time() + TIME_TO_PAY_MIN_S);
    return [
        'order_id' => $order['order_id'], 'cents' => $cents, 'deadline' => $deadline,
        'outlives_hold' => $deadline > $safe, 'page_id' => bin2hex(random_bytes(16)),
    ];
}

/** Raises her counter. Returns false if another click was first. */
function use_up(array $order, int $number, bool $storesOrder): bool
{
    return transaction(function () use ($order, $number, $storesOrder): bool {
        $buyer = [$order['pin'], $order['sale_id']];
        $start = 'INSERT INTO order_counters VALUES (?, ?, 1)';
        $raise = 'UPDATE order_counters SET used = used + 1 WHERE used = ? AND pin = ? AND sale_id = ?';
        $count = $number === 0 ? sql($start, ...$buyer) : sql($raise, $number, ...$buyer);
        $isFirst = $count->rowCount() > 0;

        if ($isFirst && $storesOrder) {
            $insert = "INSERT INTO orders (order_id, pin, sale_id, sku, quantity, unit_cents, state, kept)
                VALUES (?, ?, ?, ?, ?, ?, 'unpaid', 0)";
            sql($insert, ...array_values($order));
        }
        return $isFirst;
    });
}

/** Every retry and device gets the same order id, until its number is used up. */
function numbered(array $form, int $number): array
{
    $hash = hash_hmac('sha256', "{$form['pin']}\n{$form['sale_id']}\n$number", getenv('SHOP_SECRET'));
    return ['order_id' => substr($hash, 0, 32)] + $form;
}

function used_numbers(array $form): int
{
    $counter = 'SELECT used FROM order_counters WHERE pin = ? AND sale_id = ?';
    return (int) sql($counter, $form['pin'], $form['sale_id'])->fetchColumn();
}

function unpaid_order(string $pin, string $orderId): array|false
{
    return sql("SELECT * FROM orders WHERE order_id = ? AND pin = ? AND state = 'unpaid'", $orderId, $pin)->fetch();
}

/** Returns a refusal, or null if the sale's stock has her units. */
function check_stock(array $order): ?array
{
    $units = units_set_aside($order['sale_id'], $order['sku']);
    return $units < $order['quantity'] ? ['code' => 'sold_out', 'remaining' => $units] : null;
}

function units_set_aside(string $saleId, string $sku): int
{
    return (int) sql('SELECT units FROM sales WHERE sale_id = ? AND sku = ?', $saleId, $sku)->fetchColumn();
}

// Payments, and the end of a sale.

/**
 * Step 7. The provider's webhook, for a sale's orders alone. Only the first notice of a payment counts.
 *
 * A notice may never arrive, so ask the provider about each page that has ended. If the page was paid, call this with
 * the payment id that its notice carries. With another id, a late notice would be refunded.
 */
function record_payment(string $orderId, string $paymentId, int $cents): void
{
    transaction(function () use ($orderId, $paymentId, $cents): void {
        // A repeated notice stops here.
        sql('INSERT INTO payments VALUES (?)', $paymentId);
        $pay = "UPDATE orders SET state = 'paid', payment_id = ?, paid_at = ?
            WHERE order_id = ? AND state = 'unpaid' AND quantity * unit_cents = ?";
        if (sql($pay, $paymentId, gmdate(DATE_RFC3339, time()), $orderId, $cents)->rowCount()) {
            return;
        }

        if (sql('SELECT 1 FROM orders WHERE order_id = ?', $orderId)->fetch()) {
            queue_refund($paymentId, $cents, 'unexpected_payment');
        } else {
            // Another site may share the provider's account, or a restore may have lost the order.
            // Log before the commit, because a repeated notice does not get this far after it.
            error_log("qiang: payment $paymentId is for the unknown order $orderId, and needs a person");
        }
    });
}

/** Steps 8 and 9. Call it several times a second. An order that fails is tried again in the next call. */
function settle_payments(): void
{
    foreach (sql("SELECT * FROM orders WHERE state = 'paid'")->fetchAll() as $order) {
        // Without the sale's stock she gets only a refund, so qiang must not count a sale.
        if (!sql('SELECT 1 FROM sales WHERE sale_id = ? AND sku = ?', $order['sale_id'], $order['sku'])->fetch()) {
            transaction(fn () => store_result($order, 0, 'out_of_stock'));
            continue;
        }

        $items = [['promotion_id' => $order['sale_id'], 'quantity' => $order['quantity']]];
        try {
            $result = qiang("/v1/orders/{$order['order_id']}/settle", ['items' => $items], 6000);
        } catch (RuntimeException $error) {
            $isRejected = in_array($error->getCode(), [400, 401, 403]);
            error_log($error->getMessage() . ($isRejected ? ', which needs a person' : ''));
            continue;
        }

        if (isset($result['code'])) {
            error_log("qiang: order {$order['order_id']} needs a person: {$result['code']}");
        } else {
            $sold = $result['sold'][0]['quantity'] ?? 0;
            $unsoldReason = $result['unsold_reasons'][$order['sale_id']] ?? 'unsold';
            transaction(fn () => store_result($order, $sold, $unsoldReason));
        }
    }
}

function store_result(array $order, int $sold, string $unsoldReason): void
{
    ['order_id' => $orderId, 'sale_id' => $saleId] = $order;
    if (!sql("UPDATE orders SET state = 'settled' WHERE order_id = ? AND state = 'paid'", $orderId)->rowCount()) {
        return;
    }

    // The sale's id may have been reopened for another SKU.
    $take = 'UPDATE sales SET units = units - ? WHERE sale_id = ? AND sku = ? AND units >= ?';
    $kept = sql($take, $sold, $saleId, $order['sku'], $sold)->rowCount() ? $sold : 0;
    sql('UPDATE orders SET kept = ? WHERE order_id = ?', $kept, $orderId);

    $reason = $kept < $sold ? 'out_of_stock' : $unsoldReason;
    queue_refund($order['payment_id'], ($order['quantity'] - $kept) * $order['unit_cents'], $reason);
}

function queue_refund(string $paymentId, int $cents, string $reason): void
{
    if ($cents > 0) {
        sql('INSERT INTO refunds VALUES (?, ?, ?, ?, 0)', $paymentId, $paymentId, $cents, $reason);
    }
}

/**
 * Only a person calls this, for a `paid` order that `qiang order recover` has refused to book. It cancels the order in
 * qiang, so the next `settle` sells nothing, and step 9 refunds her. Returns null then, or else a `code`.
 */
function refund_unbooked(string $orderId): ?array
{
    $saleId = sql("SELECT sale_id FROM orders WHERE order_id = ? AND state = 'paid'", $orderId)->fetchColumn();
    if ($saleId === false) {
        return ['code' => 'not_paid'];
    }

    $path = '/v1/orders/' . rawurlencode($orderId);
    $code = qiang($path, null, 6000)['code'] ?? 'will_be_settled';
    if ($code !== 'order_not_found') {
        return ['code' => $code];
    }

    // If the order was booked meanwhile, qiang refuses this, and she gets her units.
    $result = qiang("$path/cancel", ['reason' => 'downstream', 'promotion_ids' => [$saleId]], 6000);
    return isset($result['code']) ? $result : null;
}

/** Step 10. Call it once a minute for each row of `sales`. Returns true once the sale is closed. */
function close_sale(string $saleId): bool
{
    // The stock comes first. In the opposite order, a purchase between the two reads would look like a shortage.
    $stock = sql('SELECT units FROM sales WHERE sale_id = ?', $saleId)->fetch();
    $units = $stock ? (int) $stock['units'] : 0;

    $sale = find_promotion($saleId);
    if (!$sale) {
        // Staff may be about to create it.
        if ($stock) {
            error_log("qiang: warning: cannot close the sale $saleId: qiang does not know it, so $units units stay "
                . 'set aside. Create the sale, or release them');
        }
        return !$stock;
    }

    if (!in_array($sale['state'], ['ended', 'deleted'])) {
        // Move no stock here, because the sale's stock is the only cap on a mistyped quantity.
        $missing = $sale['remaining'] + $sale['held'] - $units;
        if ($missing > 0) {
            error_log("qiang: cannot ship all of the sale $saleId: qiang has $missing more units than are set aside. "
                . 'Set them aside, or lower its quantity');
        }
        return false;
    }

    // The orders come after qiang, because a hold may have become a payment meanwhile.
    if ($sale['held'] > 0 || sql("SELECT 1 FROM orders WHERE state = 'paid' AND sale_id = ?", $saleId)->fetch()) {
        return false;
    }

    release($saleId);
    return true;
}

function find_promotion(string $saleId): ?array
{
    $sale = qiang('/v1/promotions/' . rawurlencode($saleId), null, 6000);
    return match ($sale['code'] ?? null) {
        null => $sale,
        'promotion_not_found' => null,
        default => throw new RuntimeException("qiang: cannot read the sale $saleId: {$sale['code']}"),
    };
}

/** Step 10. Moves the sale's stock back. Call it yourself only for a discarded sale that will not return. */
function release(string $saleId): void
{
    transaction(function () use ($saleId): void {
        foreach (sql('SELECT * FROM sales WHERE sale_id = ? FOR UPDATE', $saleId)->fetchAll() as $left) {
            sql('DELETE FROM sales WHERE sale_id = ?', $saleId);
            sql('UPDATE products SET units = units + ? WHERE sku = ?', $left['units'], $left['sku']);
        }
    });
}

// The database.

/** Connects at the first query, so a request without a query opens no connection. */
function db(): PDO
{
    static $db;
    return $db ??= new PDO(getenv('SHOP_DATABASE'));
}

function sql(string $text, string|int ...$values): PDOStatement
{
    $statement = db()->prepare($text);
    $statement->execute($values);
    return $statement;
}

/** A duplicate key returns false. */
function transaction(callable $work): bool
{
    db()->beginTransaction();
    try {
        $result = $work();
    } catch (Throwable $error) {
        db()->rollBack();
        $isDuplicate = $error instanceof PDOException
            && ($error->getCode() === '23505' || $error->errorInfo[1] === 1062);
        return $isDuplicate ? false : throw $error;
    }

    db()->commit();
    return $result !== false;
}
