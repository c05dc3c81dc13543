<?php
// A shop on phpredis, with the function `grab` of docs/reference/redis.md. Arguments: LIBRARY MODE PORT...
//
// For each line of input, it grabs and prints its server's role, or the error code of a refusal.

declare(strict_types=1);

ini_set('redis.clusters.cache_slots', '0');
// phpredis also warns about each seed that is down.
error_reporting(E_ALL & ~E_WARNING & ~E_NOTICE);

const PATIENCE_S = 40;

$manual = file_get_contents(__DIR__ . '/../../../../docs/reference/redis.md');
preg_match('/```php\n(.*?function grab.*?)```/s', $manual, $recipe) or exit("the manual has no function grab\n");
eval($recipe[1]);

/** @param list<string> $seeds */
function role(array $seeds): string
{
    for ($deadline = time() + PATIENCE_S; time() < $deadline; usleep(50_000)) {
        try {
            return (new RedisCluster(null, $seeds, 1, 1, true))->info('A')['role'];
        } catch (RedisClusterException | RedisException) {
            continue;
        }
    }
    return 'timed out';
}

$seeds = array_map(fn (string $port): string => "127.0.0.1:$port", array_slice($argv, 3));
for ($step = 0; fgets(STDIN) !== false; $step++) {
    $result = grab($seeds, getmypid() . "-$step", ['p', '203.0.113.9', 'app', 'A', 1], PATIENCE_S);
    echo $result === 'granted' ? role($seeds) : $result, "\n";
}
