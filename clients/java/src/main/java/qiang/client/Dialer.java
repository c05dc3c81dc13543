package qiang.client;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.function.Consumer;

/** Connects to the first address of a name that accepts. Used on the event loop. */
final class Dialer {
    /** While an address is silent, the next one is tried as well after this long, as in RFC 8305. */
    private static final long NEXT_ADDRESS_NANOS = Duration.ofMillis(250).toNanos();

    private final EventLoop loop;
    private final Iterator<InetSocketAddress> addresses;
    private final Consumer<SocketChannel> onConnected;
    private final Consumer<Exception> onFailed;
    private final List<SocketChannel> pending = new ArrayList<>();
    private EventLoop.Timer timer;

    /** There must be at least one address. Unless it is cancelled, it calls exactly one of the callbacks. */
    Dialer(
            EventLoop loop, List<InetSocketAddress> addresses, Consumer<SocketChannel> onConnected,
            Consumer<Exception> onFailed) {
        this.loop = loop;
        this.addresses = addresses.iterator();
        this.onConnected = onConnected;
        this.onFailed = onFailed;
    }

    void dialNext() {
        cancelTimer();
        InetSocketAddress address = addresses.next();
        if (addresses.hasNext()) {
            timer = loop.schedule(this::dialNext, NEXT_ADDRESS_NANOS);
        }
        SocketChannel channel = null;
        try {
            channel = SocketChannel.open();
            pending.add(channel);
            channel.setOption(StandardSocketOptions.TCP_NODELAY, true).configureBlocking(false);
            channel.connect(address);
            SocketChannel connecting = channel;
            loop.register(channel, SelectionKey.OP_CONNECT, () -> advance(connecting));
        } catch (IOException | RuntimeException error) {
            fail(channel, error);
            return;
        }
        advance(channel);
    }

    void cancel() {
        cancelTimer();
        pending.forEach(Dialer::close);
        pending.clear();
    }

    /** The channel may be null. */
    static void close(SocketChannel channel) {
        try {
            if (channel != null) {
                channel.close();
            }
        } catch (IOException error) {
            Session.LOG.log(System.Logger.Level.DEBUG, "cannot close a connection", error);
        }
    }

    private void advance(SocketChannel channel) {
        try {
            if (!channel.finishConnect()) {
                return;
            }
        } catch (IOException | RuntimeException error) {
            fail(channel, error);
            return;
        }
        pending.remove(channel);
        cancel();
        onConnected.accept(channel);
    }

    private void fail(SocketChannel channel, Exception error) {
        pending.remove(channel);
        close(channel);
        if (addresses.hasNext()) {
            dialNext();
        } else if (pending.isEmpty()) {
            onFailed.accept(error);
        }
    }

    private void cancelTimer() {
        if (timer != null) {
            timer.cancel();
        }
    }
}
