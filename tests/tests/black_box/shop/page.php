
// php.rs appends this file to examples/php/checkout.php, and puts both in a namespace. So the
// functions and the class here replace PHP's own for that program.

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

function time(): int
{
    return \time() + ($GLOBALS['input']['later_s'] ?? 0);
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

/**
 * Records each connection and statement. Waits `pause_ms` before each statement and commit, and
 * crashes before number `crash_at`. With `reads_copies`, a query reads the table `copy_of_…`.
 */
class PDO extends \PDO
{
    private int $steps = 0;

    public function __construct(string $dsn)
    {
        $GLOBALS['connections']++;
        parent::__construct($dsn);
    }

    public function prepare(string $query, array $options = []): PDOStatement|false
    {
        $GLOBALS['statements'][] = $query;
        $this->step();

        if ($GLOBALS['input']['reads_copies'] ?? false) {
            $query = preg_replace('/^SELECT .*? FROM /', '$0copy_of_', $query);
        }
        return parent::prepare($query, $options);
    }

    public function commit(): bool
    {
        $this->step();
        return parent::commit();
    }

    private function step(): void
    {
        if (++$this->steps === ($GLOBALS['input']['crash_at'] ?? 0)) {
            exit(json_encode(['crashed' => true, 'logged' => $GLOBALS['logged']]));
        }
        \usleep(1000 * ($GLOBALS['input']['pause_ms'] ?? 0));
    }
}

function column(string $query): array
{
    return sql($query)->fetchAll(PDO::FETCH_COLUMN);
}

function execute(string $statement): void
{
    sql($statement);
}

function set_aside(string $saleId, string $sku, int $units): void
{
    sql('INSERT INTO sales VALUES (?, ?, ?)', $saleId, $sku, $units);
    sql('UPDATE products SET units = units - ? WHERE sku = ?', $units, $sku);
}

/** The ids are percent-encoded, so they can have any bytes. */
function buy_encoded(string $pin, string $ip, string $saleId, string $sku, int $quantity, int $unitCents): array
{
    return buy($pin, $ip, rawurldecode($saleId), rawurldecode($sku), $quantity, $unitCents);
}

function buttons(string $sku): array
{
    return offers($sku, sales([$sku])[$sku]);
}

/** The id, the price and `buyable` of each sale that the cache has for a product. */
function product(string $sku): ?array
{
    $sales = sales([$sku])[$sku];
    $summary = fn (array $sale): array => [$sale['promotion_id'], $sale['current_price_cents'], $sale['buyable']];
    return $sales === null ? null : array_map($summary, $sales);
}

/** A product page just after a start, while another request reads the first list. */
function product_after_start(string $sku): ?array
{
    $GLOBALS['pending_list'] = read_sales();
    restart();
    apcu_add('qiang:refreshing', true, 2);
    return product($sku);
}

function cache_bytes(): int
{
    return (int) apcu_cache_info(true)['mem_size'];
}

function restart(): bool
{
    return apcu_clear_cache();
}

set_error_handler(fn (int $level, string $message): never => throw new \ErrorException($message));
$input = json_decode(PHP_SAPI === 'cli' ? $argv[1] : file_get_contents('php://input'), true);
$attempts = [];
$rival_attempts = null;
$logged = [];
$connections = 0;
$statements = [];
try {
    $output = ['result' => (__NAMESPACE__ . '\\' . $input['function'])(...$input['arguments'])];
} catch (PDOException $error) {
    exit("the database has failed: {$error->getMessage()}");
} catch (RuntimeException $error) {
    $output = ['error' => $error->getMessage()];
}
echo json_encode($output + compact('attempts', 'rival_attempts', 'logged', 'connections', 'statements'));
