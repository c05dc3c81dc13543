package qiang.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.net.Proxy;
import java.net.Socket;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The buyers of clients/conformance/bench.py. The build has no dependencies, so each thread speaks to Redis on its own
 * sockets, without the pool of a Redis library. The bare HTTP client is HttpURLConnection.
 */
final class Bench {
    private static final String IP = "203.0.113.9";
    private static final String MANY = "1000000000";

    private final List<String> urls;
    private final String[] ports;
    private final String sha;
    private final QiangClient client;

    /** It exists only while the rounds need one. */
    private SalesView view;

    private Bench(String[] arguments) {
        urls = List.of(arguments[0].split(","));
        ports = arguments[1].split(",");
        sha = arguments[2];
        client = QiangClient.builder(urls).build();
    }

    public static void main(String[] arguments) throws IOException, InterruptedException, ExecutionException {
        System.setProperty("http.maxConnections", "1024");
        Bench bench = new Bench(arguments);
        System.out.println("Redis over plain sockets,HttpURLConnection");
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            bench.run(line.split(" "));
        }
    }

    private record Round(String system, boolean isRush, String sale, long promotions, AtomicLong next, long end) {}

    private void prepareView(boolean isNeeded) throws InterruptedException {
        if (isNeeded && view == null) {
            view = client.salesView("app");
            if (!view.waitUntilFresh(Duration.ofMinutes(1))) {
                throw new IllegalStateException("the view does not load", view.error());
            }
        } else if (!isNeeded && view != null) {
            view.close();
            view = null;
        }
    }

    private void run(String[] words) throws InterruptedException, ExecutionException {
        prepareView(words[0].equals("view"));
        long first = Long.parseLong(words[4]);
        long end = System.nanoTime() + (long) (Double.parseDouble(words[6]) * 1e9);
        Round round = new Round(
                words[0], words[1].equals("rush"), words[2], Long.parseLong(words[3]), new AtomicLong(first), end);
        List<FutureTask<Long>> callers = new ArrayList<>();
        for (int caller = 0; caller < Integer.parseInt(words[5]); caller++) {
            int server = caller % urls.size();
            callers.add(new FutureTask<>(() -> call(round, server)));
            new Thread(callers.get(caller)).start();
        }
        long granted = 0;
        for (FutureTask<Long> caller : callers) {
            granted += caller.get();
        }
        System.out.println((round.next().get() - first) + " " + granted);
    }

    private long call(Round round, int server) throws IOException {
        long granted = 0;
        try (Redis master = new Redis(ports[0]); Redis replica = new Redis(ports[server])) {
            while (System.nanoTime() - round.end() < 0) {
                long number = round.next().getAndIncrement();
                String promotion = round.sale() + "-" + number % round.promotions();
                for (int reads = round.isRush() ? 3 : 1; reads > 0; reads--) {
                    read(round.system(), replica, server, promotion);
                }
                if (round.isRush() && grab(round.system(), master, round.sale() + "-o" + number, promotion)) {
                    granted++;
                }
            }
        }
        return granted;
    }

    private void read(String system, Redis replica, int server, String promotion) throws IOException {
        switch (system) {
            case "qiang" -> client.availability(promotion);
            case "view" -> view.sales(promotion).get(0).remaining();
            case "redis" -> replica.ask("HGET", promotion, "b");
            default -> {
                URI uri = URI.create(urls.get(server) + "/v1/availability?promotion_id=" + promotion);
                try (InputStream body = uri.toURL().openConnection(Proxy.NO_PROXY).getInputStream()) {
                    Objects.requireNonNull(JsonParser.parse(new String(body.readAllBytes(), UTF_8)));
                }
            }
        }
    }

    private boolean grab(String system, Redis master, String id, String key) throws IOException {
        return system.equals("redis")
                ? master.ask("EVALSHA", sha, "1", key, "r:" + id, "p:" + id, "i:" + IP, "1", MANY, "1", MANY, "0") == 1
                : client.grab(Grab.order(id).pin(id).ip(IP).channel("app").item(key, 1)).granted();
    }

    private static final class Redis implements AutoCloseable {
        private final Socket socket;
        private final BufferedReader input;

        Redis(String port) throws IOException {
            socket = new Socket("127.0.0.1", Integer.parseInt(port));
            input = new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8));
        }

        /** Sends a command whose reply is a number. */
        long ask(String... words) throws IOException {
            StringBuilder out = new StringBuilder().append('*').append(words.length);
            for (String word : words) {
                out.append("\r\n$").append(word.length()).append("\r\n").append(word);
            }
            socket.getOutputStream().write(out.append("\r\n").toString().getBytes(UTF_8));
            String line = input.readLine();
            boolean isString = line.startsWith("$") && !line.equals("$-1");
            return Long.parseLong(isString ? input.readLine() : line.replace(":", ""));
        }

        @Override
        public void close() throws IOException {
            socket.close();
        }
    }
}
