package compare;

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.net.Socket;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;

/**
 * A bare wire client: one pipelined connection, without renewal or failover. Each caller must have its own key.
 * Threads have no loop, so one caller at a time writes all queued requests and reads their responses.
 */
final class Wire {
    /** Not a valid token. A caller that receives it sends the next batch. */
    private static final long SEND = 0;

    private record Request(String prefix, long id, CompletableFuture<Long> token) {}

    private final DataInputStream input;
    private final DataOutputStream output;
    private final AtomicLong owners = new AtomicLong();
    private Map<String, Request> queued = new HashMap<>();
    private boolean isBusy;

    Wire(String address) throws IOException, NoSuchAlgorithmException {
        String[] parts = address.split(":");
        Socket socket = new Socket(parts[0], Integer.parseInt(parts[1]));
        socket.setTcpNoDelay(true);
        input = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
        output = new DataOutputStream(new BufferedOutputStream(socket.getOutputStream()));
        byte[] nonce = readLine().split(" ")[1].getBytes(US_ASCII);
        byte[] digest = MessageDigest.getInstance("SHA-256").digest(nonce);
        output.writeBytes(Base64.getUrlEncoder().withoutPadding().encodeToString(digest) + "\n");
        output.flush();
        if (!readLine().startsWith("L")) {
            throw new IOException("handshake failed");
        }
    }

    void hold(String key, Runnable work) throws IOException {
        // No wait, and a lease of 60 s.
        long token = call("A\0\74", owners.incrementAndGet(), key);
        work.run();
        call("R", token, key);
    }

    private long call(String prefix, long id, String key) throws IOException {
        Request request = new Request(prefix, id, new CompletableFuture<>());
        synchronized (this) {
            queued.put(key, request);
            if (!isBusy) {
                request.token.complete(SEND);
            }
            isBusy = true;
        }
        long token = request.token.join();
        return token == SEND ? exchange(key) : token;
    }

    /** Returns the token of the calling thread's own key. */
    private long exchange(String ownKey) throws IOException {
        Map<String, Request> batch;
        synchronized (this) {
            batch = queued;
            queued = new HashMap<>();
        }
        for (var entry : batch.entrySet()) {
            output.write(entry.getValue().prefix.getBytes(US_ASCII));
            output.writeLong(entry.getValue().id);
            output.write((entry.getKey() + "\n").getBytes(US_ASCII));
        }
        output.flush();
        long ownToken = 0;
        while (!batch.isEmpty()) {
            int op = input.readByte();
            if (op == 'A' || op == 'R') {
                long token = input.readLong();
                input.skipNBytes(op == 'A' ? Long.BYTES : 0);
                String key = readLine();
                batch.remove(key).token.complete(token);
                ownToken = key.equals(ownKey) ? token : ownToken;
            } else if (op != '\n') {
                throw new IOException("unexpected response: " + (char) op);
            }
        }
        synchronized (this) {
            isBusy = !queued.isEmpty();
            if (isBusy) {
                queued.values().iterator().next().token.complete(SEND);
            }
        }
        return ownToken;
    }

    private String readLine() throws IOException {
        StringBuilder line = new StringBuilder();
        for (byte next; (next = input.readByte()) != '\n'; ) {
            line.append((char) next);
        }
        return line.toString();
    }
}
