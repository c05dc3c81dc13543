<?php
// A shop on phpredis, as in docs/reference/redis.md. Arguments: LIBRARY MODE PORT...
//
// For each line of input, it grabs and prints its server's role. It retries a failed grab, as a shop does.

declare(strict_types=1);

ini_set('redis.clusters.cache_slots', '0');
// phpredis also warns about each seed that is down.
error_reporting(E_ALL & ~E_WARNING & ~E_NOTICE);

/** @param list<string> $seeds */
function grab(array $seeds, string $orderId): string
{
    for ($deadline = time() + 40; time() < $deadline; usleep(50_000)) {
        try {
            $qiang = new RedisCluster(null, $seeds, 1, 1, true);
            if ($qiang->rawCommand($orderId, 'GRAB', $orderId, 'p', '203.0.113.9', 'app', 'A', 1) !== false) {
                return $qiang->info($orderId)['role'];
            }
        } catch (RedisClusterException | RedisException) {
            continue;
        }
    }
    return 'timed out';
}

$seeds = array_map(fn (string $port): string => "127.0.0.1:$port", array_slice($argv, 3));
for ($step = 0; fgets(STDIN) !== false; $step++) {
    echo grab($seeds, getmypid() . "-$step"), "\n";
}
