package faults;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.concurrent.atomic.AtomicBoolean;

/** A loopback proxy to a test server, which loses the requests for two keys. The starter's tests also use it. */
public final class FaultyProxy implements AutoCloseable {
    /** The first request for this key closes its connection. */
    public static final String CUT = "cut-once";

    /** Every request for this key is discarded. */
    public static final String STALLED = "stalled";

    private final ServerSocket listener = new ServerSocket(0, 8, InetAddress.getByName("127.0.0.1"));
    private final AtomicBoolean hasCut = new AtomicBoolean();
    private volatile boolean isDown;

    public FaultyProxy(String server) throws IOException {
        int port = Integer.parseInt(server.split(":")[1]);
        new Thread(() -> accept(port)).start();
    }

    public String address() {
        return "127.0.0.1:" + listener.getLocalPort();
    }

    /** Starts or ends an outage, during which any data closes its connection. */
    public void setDown(boolean isDown) {
        this.isDown = isDown;
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }

    private void accept(int port) {
        try {
            while (true) {
                Socket client = listener.accept();
                Socket server = new Socket(listener.getInetAddress(), port);
                new Thread(() -> forward(client, server)).start();
                new Thread(() -> forward(server, client)).start();
            }
        } catch (IOException closed) {
            // The test has ended.
        }
    }

    private void forward(Socket from, Socket to) {
        byte[] buffer = new byte[4096];
        try (from;
                to) {
            for (int length; (length = from.getInputStream().read(buffer)) > 0; ) {
                String text = new String(buffer, 0, length, ISO_8859_1);
                if (isDown || (text.contains(CUT) && !hasCut.getAndSet(true))) {
                    return;
                } else if (!text.contains(STALLED)) {
                    to.getOutputStream().write(buffer, 0, length);
                }
            }
        } catch (IOException closed) {
            // The other direction has ended.
        }
    }
}
