package qiang.client;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLEngineResult;
import javax.net.ssl.SSLEngineResult.HandshakeStatus;
import javax.net.ssl.SSLEngineResult.Status;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;

/** TLS through the JDK's engine, which takes no byte of a request until it has verified the certificate and name. */
final class TlsWire extends Wire {
    private static final ByteBuffer[] NO_DATA = {ByteBuffer.allocate(0)};

    private final SSLEngine engine;

    /** Both have encrypted bytes between their position and their limit. */
    private ByteBuffer received;

    private ByteBuffer unsent;

    TlsWire(SocketChannel channel, SSLContext context, Nodes.Node node) throws SSLException {
        super(channel);
        engine = context.createSSLEngine(node.host, node.port);
        engine.setUseClientMode(true);
        SSLParameters parameters = engine.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS");
        engine.setSSLParameters(parameters);
        input = ByteBuffer.allocate(engine.getSession().getApplicationBufferSize());
        received = ByteBuffer.allocate(engine.getSession().getPacketBufferSize()).flip();
        unsent = ByteBuffer.allocate(engine.getSession().getPacketBufferSize()).flip();
        engine.beginHandshake();
    }

    @Override
    boolean write(ByteBuffer output) throws IOException {
        while (!super.write(unsent)) {
            HandshakeStatus status = handshakeStatus();
            if (status == HandshakeStatus.NEED_WRAP) {
                wrap(NO_DATA);
            } else if (status == HandshakeStatus.NOT_HANDSHAKING && output.hasRemaining()) {
                wrap(output);
            } else {
                return false;
            }
        }
        return true;
    }

    @Override
    ByteBuffer read() throws IOException {
        input.clear();
        while (input.position() == 0) {
            // The handshake's own messages wait in the buffer for the next write.
            if (handshakeStatus() == HandshakeStatus.NEED_WRAP) {
                wrap(NO_DATA);
                continue;
            }
            Status status = received.hasRemaining() ? engine.unwrap(received, input).getStatus() : null;
            if (status == Status.CLOSED) {
                return null;
            } else if (status == Status.BUFFER_OVERFLOW) {
                input = ByteBuffer.allocate(2 * input.capacity());
            } else if (status != Status.OK) {
                received = received.remaining() == received.capacity() ? enlarged(received) : received;
                int count = channel.read(received.compact());
                received.flip();
                if (count <= 0) {
                    return count < 0 ? null : input.flip();
                }
            }
        }
        return input.flip();
    }

    @Override
    boolean hasBuffered() {
        return received.hasRemaining();
    }

    private void wrap(ByteBuffer... output) throws SSLException {
        SSLEngineResult result = engine.wrap(output, unsent.compact());
        unsent.flip();
        if (result.getStatus() == Status.BUFFER_OVERFLOW) {
            unsent = enlarged(unsent);
        } else if (result.getStatus() == Status.CLOSED) {
            throw new SSLException("the TLS session is closed");
        }
    }

    private HandshakeStatus handshakeStatus() {
        while (engine.getHandshakeStatus() == HandshakeStatus.NEED_TASK) {
            engine.getDelegatedTask().run();
        }
        return engine.getHandshakeStatus();
    }

    private static ByteBuffer enlarged(ByteBuffer buffer) {
        return ByteBuffer.allocate(2 * buffer.capacity()).put(buffer).flip();
    }
}
