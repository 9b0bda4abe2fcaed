/*
 * ticketing.h: C and C++ client for Ticketing, FIFO distributed locks with fencing tokens.
 *
 * Handles: a handle is an integer ID in a struct. IDs are looked up, never dereferenced, and never
 * reused. Every function returns TICKETING_STALE_HANDLE for a handle that was freed, has completed
 * or was never issued, and TICKETING_NULL_ARGUMENT for zero (the free functions ignore zero).
 *
 * Threads: all functions are thread-safe, including concurrent calls with the same handle. No
 * function is a cancellation point: a deferred pthread_cancel takes effect after it has returned.
 *
 * Errors: functions that return int return TICKETING_OK (0) or another TICKETING_ status. The last
 * error is thread-local; see ticketing_last_message and ticketing_last_error. ticketing_submit and
 * ticketing_execute also return errors as values, for callers that move between threads.
 *
 * Pointers: a required pointer that is NULL yields TICKETING_NULL_ARGUMENT. Any other pointer must
 * be valid for reads (writes, for outputs) of as many bytes as its length or size field says. A
 * string without a length must be NUL-terminated; keys have a length and need no NUL. Outputs are
 * zero unless the call produces a result. Only user_data is retained after a function returns.
 *
 * Durations: seconds, as double. NaN, infinite and negative values yield TICKETING_INVALID_INPUT.
 *
 * fork: in the child, an inherited client reconnects on first use. Every other inherited handle
 * belongs to the parent and yields TICKETING_FORKED.
 *
 * Windows: all strings are UTF-8, including paths. Do not open or use a client in DllMain. At exit,
 * the destructors of a DLL run after the client's thread was killed. There, a request yields
 * TICKETING_FORKED, and freeing a handle releases nothing.
 */
