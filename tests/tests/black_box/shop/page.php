
// php.rs appends this file to the code of the PHP guide, and puts both in a namespace. So the
// functions here replace PHP's own for the guide's code.

/** Records each attempt. With `rival`, another page is rendered while the first attempt waits. */
function curl_init(string $url): \CurlHandle
{
    $GLOBALS['attempts'][] = $url;
    if ($GLOBALS['input']['rival'] ?? false) {
        $GLOBALS['input']['rival'] = false;
        sales(['any']);
        $GLOBALS['rival_attempts'] = count($GLOBALS['attempts']) - 1;
    }
    return \curl_init($url);
}

/** With `later_s`, the call happens that many seconds in the future. */
function hrtime(bool $asNumber): int
{
    return \hrtime($asNumber) + ($GLOBALS['input']['later_s'] ?? 0) * 1_000_000_000;
}

/** A page's pause is the time in which another request finishes its `pending_list`. */
function usleep(int $microseconds): void
{
    isset($GLOBALS['pending_list']) ? \apcu_store('qiang:sales', $GLOBALS['pending_list']) : \usleep($microseconds);
}

/** With `is_cache_full`, the list does not fit. */
function apcu_store(string $key, mixed $value, int $ttl = 0): bool
{
    $isTooLarge = $key === 'qiang:sales' && ($GLOBALS['input']['is_cache_full'] ?? false);
    return !$isTooLarge && \apcu_store($key, $value, $ttl);
}

function error_log(string $message): void
{
    $GLOBALS['logged'][] = $message;
}

/** What a product page shows for a product whose catalogue price is 900. */
function product(string $sku, bool $isSaleOnly): array
{
    return array_values(offer(sales([$sku])[$sku], 900, 'CNY', $isSaleOnly));
}

/** A product page just after a start, while another request reads the first list. */
function product_after_start(string $sku): array
{
    $GLOBALS['pending_list'] = read_sales();
    restart();
    apcu_add('qiang:refreshing', true, 2);
    return product($sku, false);
}

/** The refund of each unsold line, for a buyer with a coupon of 10 %. The catalogue price is 900. */
function refunds(string $orderId, array $paid): array
{
    $adjust = fn (int $cents): int => intdiv($cents * 9, 10);
    return array_map(fn (array $line): int => refund_cents($line, 900, $adjust), settle($orderId, $paid, [])['unsold']);
}

function cache_bytes(): int
{
    return (int) apcu_cache_info(true)['mem_size'];
}

/** A cron job. Returns the sold lines of each order. */
function settle_all(array $orderIds, array $items): array
{
    return array_map(fn (string $id): array => settle($id, $items, [])['sold'], $orderIds);
}

function restart(): bool
{
    return apcu_clear_cache();
}

set_error_handler(fn (int $level, string $message): never => throw new \ErrorException($message));
$input = json_decode(PHP_SAPI === 'cli' ? $argv[1] : file_get_contents('php://input'), true);
[$attempts, $rival_attempts, $logged] = [[], null, []];
try {
    $output = ['result' => (__NAMESPACE__ . '\\' . $input['function'])(...$input['arguments'])];
} catch (RuntimeException $error) {
    $output = ['error' => $error->getMessage()];
}
echo json_encode($output + ['attempts' => $attempts, 'rival_attempts' => $rival_attempts, 'logged' => $logged]);
