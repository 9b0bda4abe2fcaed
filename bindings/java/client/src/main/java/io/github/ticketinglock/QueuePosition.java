package io.github.ticketinglock;

/**
 * The position of an acquire in its key's queue. Later versions may add components.
 *
 * @param place 1 at the head of the queue; 0 if the acquire is not yet sent or has completed
 * @param waiters the number of waiters for the key
 */
public record QueuePosition(long place, long waiters) {
    static QueuePosition read(Reply reply) {
        return new QueuePosition(reply.number(), reply.number());
    }
}
