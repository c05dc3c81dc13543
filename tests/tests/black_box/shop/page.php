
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

/** What a product page shows for a product whose catalogue price is 900. */
function product(string $sku, bool $isSaleOnly): array
{
    return array_values(offer(sales([$sku])[$sku], 900, 'CNY', $isSaleOnly));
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
[$attempts, $rival_attempts] = [[], null];
try {
    $output = ['result' => (__NAMESPACE__ . '\\' . $input['function'])(...$input['arguments'])];
} catch (RuntimeException $error) {
    $output = ['error' => $error->getMessage()];
}
echo json_encode($output + ['attempts' => $attempts, 'rival_attempts' => $rival_attempts]);
