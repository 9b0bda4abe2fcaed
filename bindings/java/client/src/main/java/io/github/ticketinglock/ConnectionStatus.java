package io.github.ticketinglock;

import org.jspecify.annotations.Nullable;

/**
 * The status of one connection. A component is null if it is unknown. Later versions may add components.
 *
 * @param address the address, as configured or as reported by a server
 * @param open whether a session is open
 * @param extension whether protocol extension 1 is in use
 * @param isLeader whether the node is the leader
 * @param node the node ID
 * @param domain the server's fencing domain
 * @param lastError why no session is open
 */
public record ConnectionStatus(
        String address,
        boolean open,
        boolean extension,
        @Nullable Boolean isLeader,
        @Nullable Long node,
        @Nullable String domain,
        @Nullable String lastError) {
    static ConnectionStatus read(Reply reply) {
        return new ConnectionStatus(
                reply.text(),
                reply.flag(),
                reply.flag(),
                reply.optional(Reply::flag),
                reply.optional(Reply::number),
                reply.optional(Reply::text),
                reply.optional(Reply::text));
    }
}
