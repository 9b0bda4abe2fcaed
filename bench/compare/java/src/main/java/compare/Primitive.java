package compare;

/** What the tasks of a key acquire. */
enum Primitive {
    EXCLUSIVE,
    /** A semaphore with {@link #PERMITS} permits. */
    SEMAPHORE,
    /** A read/write lock on which every tenth arrival writes. */
    READ_WRITE;

    static final int PERMITS = 4;

    /** The limit of a reader. */
    static final int UNLIMITED = Integer.MAX_VALUE;

    /** Returns the maximum number of holders that this arrival tolerates, including itself. */
    int limit(long arrival) {
        return switch (this) {
            case EXCLUSIVE -> 1;
            case SEMAPHORE -> PERMITS;
            case READ_WRITE -> arrival % 10 == 0 ? 1 : UNLIMITED;
        };
    }
}
