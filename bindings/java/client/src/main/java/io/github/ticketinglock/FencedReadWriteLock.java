package io.github.ticketinglock;

import java.util.concurrent.locks.ReadWriteLock;

/**
 * The read and write views of one key. Readers and writers wait in one FIFO queue.
 *
 * <p>A reader cannot take the write lock. A writer can take the read lock, and then excludes other readers until it has
 * unlocked both.
 */
public final class FencedReadWriteLock implements ReadWriteLock {
    private final FencedLock readLock;
    private final FencedLock writeLock;

    FencedReadWriteLock(FencedLock readLock, FencedLock writeLock) {
        this.readLock = readLock;
        this.writeLock = writeLock;
    }

    @Override
    public FencedLock readLock() {
        return readLock;
    }

    @Override
    public FencedLock writeLock() {
        return writeLock;
    }
}
