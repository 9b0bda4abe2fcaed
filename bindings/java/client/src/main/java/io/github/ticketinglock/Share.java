package io.github.ticketinglock;

/**
 * The fencing data of a {@link Grant} that other holders can have at the same time.
 *
 * @param generation see {@link Ticket#generation}
 * @param slot see {@link Ticket#slot}
 * @param limit see {@link AcquireOptions#withLimit}
 */
public record Share(long generation, int slot, int limit) {
    static Share read(Reply reply) {
        return new Share(reply.number(), (int) reply.number(), (int) reply.number());
    }
}
