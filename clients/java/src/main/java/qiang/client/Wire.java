package qiang.client;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;

/** The bytes of one connection. No method blocks. {@link TlsWire} encrypts them. */
class Wire {
    private static final int BUFFER_BYTES = 16 * 1024;

    final SocketChannel channel;
    ByteBuffer input = ByteBuffer.allocate(BUFFER_BYTES);

    Wire(SocketChannel channel) {
        this.channel = channel;
    }

    /** Writes as much as possible. Returns whether it must continue when the socket becomes writable. */
    boolean write(ByteBuffer output) throws IOException {
        if (output.hasRemaining()) {
            channel.write(output);
        }
        return output.hasRemaining();
    }

    /** The bytes that have arrived, which are valid until the next read. Null at the end of the stream. */
    ByteBuffer read() throws IOException {
        return channel.read(input.clear()) < 0 ? null : input.flip();
    }

    /** Whether bytes have been read from the socket that {@link #read} has not returned yet. */
    boolean hasBuffered() {
        return false;
    }
}
