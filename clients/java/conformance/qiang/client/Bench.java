package qiang.client;

import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;

/** Prints the grabs per second of concurrent threads. Arguments: MODE URL PROMOTION CALLERS SECONDS. */
final class Bench {
    private final HttpClient plain = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final AtomicLong sent = new AtomicLong();
    private final QiangClient client;
    private final URI grabs;
    private final String promotion;

    private Bench(String mode, String url, String promotion) {
        client = mode.equals("client") ? QiangClient.builder(List.of(url)).build() : null;
        grabs = URI.create(url + "/v1/grabs");
        this.promotion = promotion;
    }

    public static void main(String[] arguments) throws InterruptedException, ExecutionException {
        Bench bench = new Bench(arguments[0], arguments[1], arguments[2]);
        int callers = Integer.parseInt(arguments[3]);
        double seconds = Double.parseDouble(arguments[4]);
        bench.measure(callers, seconds); // The first round is the warm-up.
        System.out.println(Math.round(bench.measure(callers, seconds)) + " " + bench.sent);
    }

    private double measure(int callers, double seconds) throws InterruptedException, ExecutionException {
        long start = System.nanoTime();
        long before = sent.get();
        Callable<Void> caller = () -> {
            while (System.nanoTime() - start < seconds * 1e9) {
                String id = promotion + "-" + sent.incrementAndGet();
                if (!granted(Grab.order(id).pin(id).ip("203.0.113.9").channel("app").item(promotion, 1))) {
                    throw new IllegalStateException(id + " was not granted");
                }
            }
            return null;
        };
        ExecutorService threads = Executors.newFixedThreadPool(callers);
        try {
            for (Future<Void> result : threads.invokeAll(Collections.nCopies(callers, caller))) {
                result.get();
            }
        } finally {
            threads.shutdown();
        }
        return (sent.get() - before) * 1e9 / (System.nanoTime() - start);
    }

    private boolean granted(Grab grab) throws IOException, InterruptedException {
        if (client != null) {
            return client.grab(grab).granted();
        }
        HttpRequest request =
                HttpRequest.newBuilder(grabs).POST(BodyPublishers.ofString(Encoding.json(grab.fields))).build();
        Object response = JsonParser.parse(plain.send(request, BodyHandlers.ofString()).body());
        return response instanceof Map<?, ?> fields && "granted".equals(fields.get("outcome"));
    }
}
