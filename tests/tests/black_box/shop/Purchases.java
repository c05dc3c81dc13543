import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.net.InetSocketAddress;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.logging.Logger;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import javax.sql.DataSource;
import qiang.client.Cancel;
import qiang.client.QiangClient;
import qiang.client.QiangException;

/** Serves the methods of examples/java/FlashSale.java to tests/shops/ports.py. */
public final class Purchases {
    /** A string or a number. The scenarios send no escapes. */
    private static final Pattern VALUE = Pattern.compile("\"([^\"]*)\"|-?\\d+");

    private static final Logger SHOP_LOG = Logger.getLogger("FlashSale");
    private static final ThreadLocal<Call> CALL = new ThreadLocal<>();

    /** Ends a call without any cleanup but the closing of its connection, as a crash would. */
    private static final class Crash extends Error {
        private static final long serialVersionUID = 1;
    }

    /** A request. It has `function`, `crash_at`, `pause_ms`, `later_s`, `reads_copies` and `arguments`, in order. */
    private static final class Call {
        private final List<String> values;
        private final List<String> logged = new ArrayList<>();
        private final List<String> statements = new ArrayList<>();
        private int connections;
        private int steps;

        Call(String json) {
            values = VALUE.matcher(json).results().map(it -> it.group(it.group(1) == null ? 0 : 1)).toList();
        }

        String function() {
            return values.get(1);
        }

        String text(int argument) {
            return values.get(11 + argument);
        }

        int number(int argument) {
            return Integer.parseInt(text(argument));
        }

        /** With `later_s`, the call happens that many seconds in the future. */
        Instant now() {
            return Instant.now().plusSeconds(Long.parseLong(values.get(7)));
        }

        /**
         * The ids are percent-encoded. Invalid UTF-8 becomes a lone surrogate, which is what a Java
         * string can hold and qiang cannot. A quantity that exceeds an int overflows.
         */
        FlashSale.Form encodedForm() {
            return new FlashSale.Form(decoded(2), decoded(3), (int) Long.parseLong(text(4)), Long.parseLong(text(5)));
        }

        private String decoded(int argument) {
            return URLDecoder.decode(text(argument), StandardCharsets.UTF_8).replace('\ufffd', '\ud800');
        }

        /** With `reads_copies`, a query reads the table `copy_of_…`. */
        String routed(String statement) {
            boolean readsCopies = values.get(9).equals("1");
            return readsCopies ? statement.replaceFirst("^SELECT .*? FROM ", "$0copy_of_") : statement;
        }

        /** Precedes each statement, and each commit of a write. */
        void step() throws InterruptedException {
            if (++steps == Integer.parseInt(values.get(3))) {
                throw new Crash();
            }
            Thread.sleep(Long.parseLong(values.get(5)));
        }
    }

    private final Queue<Connection> idle = new ConcurrentLinkedQueue<>();
    private final Database db = new Database(proxy(DataSource.class, (pool, method, arguments) -> connect()));
    private final FlashSale shop = shopWith("QIANG_TOKEN");
    private final FlashSale shopWithSupport = shopWith("ADMIN_TOKEN");

    private Purchases() {}

    /** The argument is the port to listen on. */
    public static void main(String[] arguments) throws IOException {
        SHOP_LOG.setFilter(entry -> CALL.get().logged.add(entry.getMessage()));
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])), 0);
        server.createContext("/", new Purchases()::serve);
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
    }

    private FlashSale shopWith(String tokenVariable) {
        QiangClient client = QiangClient.builder(List.of(System.getenv("SHOP_QIANG_NODES")))
                .token(System.getenv(tokenVariable))
                .timeout(Duration.ofSeconds(2))
                .build();
        InstantSource clock = () -> CALL.get().now();
        return new FlashSale(client, db, System.getenv("SHOP_SECRET").getBytes(StandardCharsets.UTF_8), clock);
    }

    private static <T> T proxy(Class<T> type, InvocationHandler handler) {
        return type.cast(Proxy.newProxyInstance(Purchases.class.getClassLoader(), new Class<?>[] {type}, handler));
    }

    /** A pooled connection. Closing it discards an open transaction, as a crash does. */
    private Connection connect() throws SQLException {
        CALL.get().connections++;
        Connection pooled = idle.poll();
        Connection real = pooled == null ? DriverManager.getConnection(System.getenv("SHOP_DATABASE")) : pooled;
        AtomicBoolean hasWritten = new AtomicBoolean();

        return proxy(Connection.class, (connection, method, arguments) -> {
            if (method.getName().equals("close")) {
                real.rollback();
                return idle.add(real);
            }

            if (method.getName().equals("prepareStatement")) {
                String statement = (String) arguments[0];
                CALL.get().statements.add(statement);
                CALL.get().step();
                hasWritten.compareAndSet(false, !statement.startsWith("SELECT"));
                arguments[0] = CALL.get().routed(statement);
            }
            // A crash before the commit of a query would only repeat the crash before that query.
            if (method.getName().equals("commit") && hasWritten.get()) {
                CALL.get().step();
            }

            try {
                return method.invoke(real, arguments);
            } catch (InvocationTargetException error) {
                throw error.getCause();
            }
        });
    }

    private void serve(HttpExchange exchange) throws IOException {
        Call call = new Call(new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8));
        CALL.set(call);

        String output;
        try {
            String result = json(run(call));
            output = "{\"result\":%s,\"logged\":%s,\"connections\":%s,\"statements\":%s}"
                    .formatted(result, json(call.logged), call.connections, json(call.statements));
        } catch (QiangException error) {
            output = json(Map.of("error", error.toString()));
        } catch (Crash crash) {
            output = json(Map.of("crashed", true, "logged", call.logged));
        } catch (SQLException | RuntimeException error) {
            output = error.toString();
        }

        try (exchange) {
            byte[] body = output.getBytes(StandardCharsets.UTF_8);
            exchange.sendResponseHeaders(200, body.length);
            exchange.getResponseBody().write(body);
        }
    }

    private Object run(Call call) throws SQLException {
        return switch (call.function()) {
            case "column" -> db.query(call.text(0), row -> row.getString(1));
            case "execute" -> db.update(call.text(0));
            case "buttons" -> shop.offers(call.text(0));
            case "buy" -> shop.buy(
                    call.text(0),
                    call.text(1),
                    new FlashSale.Form(call.text(2), call.text(3), call.number(4), call.number(5)));
            case "buy_encoded" -> shop.buy(call.text(0), call.text(1), call.encodedForm());
            case "pay" -> shop.pay(call.text(0), call.text(1), call.text(2));
            case "cancel" -> shop.cancel(call.text(0), call.text(1), Cancel.Reason.USER);
            case "cancel_if_expired" -> shop.cancelIfExpired(call.text(0), call.text(1));
            case "take_back" -> shop.takeBack(call.text(0));
            case "refund_unbooked" -> shop.refundUnbooked(call.text(0));
            case "close_sale" -> shop.closeSale(call.text(0));
            case "send_refunds" -> sendRefunds(call.number(0) == 1);
            default -> {
                runWithoutResult(call);
                yield null;
            }
        };
    }

    private void runWithoutResult(Call call) throws SQLException {
        switch (call.function()) {
            case "set_aside" -> shop.setAside(call.text(0), call.text(1), call.number(2));
            case "release" -> shop.release(call.text(0));
            case "record_payment" -> shop.recordPayment(call.text(0), call.text(1), call.number(2));
            case "record_chargeback" -> shop.recordChargeback(call.text(0));
            case "settle_payments" -> shop.settlePayments();
            case "resell" -> shopWithSupport.resell(call.text(0), call.text(1), call.number(2));
            default -> throw new IllegalArgumentException(call.function());
        }
    }

    /** Returns the key and the amount of each refund that the provider has accepted. */
    private List<String> sendRefunds(boolean isProviderUp) throws SQLException {
        List<String> accepted = new ArrayList<>();
        shop.sendRefunds(refund -> {
            if (!isProviderUp) {
                throw new IllegalStateException("the provider is down");
            }
            accepted.add(refund.refundId() + " " + refund.cents());
        });
        return accepted;
    }

    private static String json(Object value) {
        if (value instanceof FlashSale.PaymentPage page) {
            long deadline = page.deadline().getEpochSecond();
            return "{\"order_id\":%s,\"cents\":%s,\"deadline\":%s,\"outlives_hold\":%s,\"page_id\":%s}"
                    .formatted(json(page.orderId()), page.cents(), deadline, page.outlivesHold(), json(page.pageId()));
        }
        if (value instanceof FlashSale.Refused refused) {
            return "{\"code\":%s,\"remaining\":%s,\"order_id\":%s}"
                    .formatted(json(refused.code()), refused.remaining(), json(refused.orderId()));
        }
        if (value instanceof Map<?, ?> map) {
            return map.entrySet().stream()
                    .map(entry -> json(entry.getKey()) + ":" + json(entry.getValue()))
                    .collect(Collectors.joining(",", "{", "}"));
        }
        if (value instanceof List<?> list) {
            return list.stream().map(Purchases::json).collect(Collectors.joining(",", "[", "]"));
        }
        return value instanceof String text ? '"' + text.replaceAll("[\"\\\\\\n]", " ") + '"' : String.valueOf(value);
    }
}
