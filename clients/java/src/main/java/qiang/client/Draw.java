package qiang.client;

import java.time.Instant;

/**
 * The draw of a promotion.
 *
 * @param commitment the SHA-256 of the seed, in hexadecimal
 * @param seed null until the draw has taken place
 */
public record Draw(Instant at, String commitment, String seed) {
    static Draw of(JsonObject json) {
        return new Draw(json.time("at"), json.string("commitment"), json.string("seed"));
    }
}
