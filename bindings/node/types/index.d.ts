// Made by `cargo xtask docs` from the JavaScript; do not edit.

/**
 * Acquires and releases locks, over connections that it keeps by itself.
 *
 * It connects in the background: a server that is not there yet is found when it comes. Idle, it does not keep
 * the process alive; a call that somebody waits for does.
 *
 * ```js
 * const broker = new TicketBroker({ addrs: ['127.0.0.1:5225'] });
 * const ticket = await broker.acquire('seat:12', { wait: 30, lease: 10 });
 * // … write to the database, together with ticket.token …
 * await ticket.release();
 * await broker.close();
 * ```
 */
export class TicketBroker {
    /**
     * A broker for these servers: `TicketBroker.connect('a:5225', 'b:5225', 'c:5225', { secret })`.
     */
    static connect(...addrs: string[]): TicketBroker;
    static connect(...addrs: [...addrs: string[], options: ConnectOptions]): TicketBroker;
    static connect(...addrs: [addrs: readonly string[], options?: ConnectOptions]): TicketBroker;
    /**
     * Throws `TicketInvalidInput` for settings that make no sense, and `TicketTlsError` for certificates or names that
     * cannot be used.
     */
    constructor(options: BrokerOptions);
    /**
     * Waits in the queue of `key`, then holds the lock for at most the lease. The lock is not re-entrant: its
     * holder queues like anybody else.
     *
     * Rejects with one of these, of which only `TicketIndeterminate` leaves open whether the lock is held:
     * - `TicketTimeout`, `TicketBusy`, `TicketNotConnected`
     * - `TicketIndeterminate`: sent, and no answer came. See its `verify`.
     * - `TicketInsufficientLease`: granted too late to be of use, and given back
     * - `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`: nothing was sent
     * - `TicketAuthError`, `TicketTlsError`, `TicketWrongDomain`: every connection fails for that reason
     * - the reason of the signal, if it was aborted
     * - `TypeError` for arguments of a wrong type
     */
    acquire(key: string, options?: AcquireOptions | undefined): Acquire;
    /**
     * The same, with the times alone.
     */
    acquire(key: string, wait?: number | undefined, lease?: number | undefined): Acquire;
    /**
     * Acquires 2 to 32 different locks, or none of them.
     *
     * Calls that name the same locks in another order do not block each other for ever: all take them in the order of the
     * bytes of their names. `wait` counts for all of them together. What is held already is renewed while it waits for the
     * next one, and given back if that fails, or if it is cancelled.
     *
     * Rejects with what `acquire` rejects with, for the lock that could not be had. After `TicketIndeterminate` that one is
     * given back in the background, too.
     *
     * ```js
     * const both = await broker.acquireAll(['account:7', 'account:12'], { wait: 30, lease: 10 });
     * ```
     */
    acquireAll(keys: Keys, options?: AcquireOptions | undefined): AcquireAll;
    /**
     * The same, with the times alone.
     */
    acquireAll(keys: Keys, wait?: number | undefined, lease?: number | undefined): AcquireAll;
    /**
     * One immediate try that never enters the queue; rejects with `TicketTimeout` if the lock is held.
     */
    tryAcquire(key: string, options?: Omit<AcquireOptions, "wait"> | undefined): Acquire;
    /**
     * The same, with the lease alone.
     */
    tryAcquire(key: string, lease?: number | undefined): Acquire;
    /**
     * Runs `fn` while the lock is held, and releases it afterwards, whatever `fn` does.
     *
     * Ends with what `fn` returned or threw, always. If the lock cannot be released then, in most
     * cases because its lease ran out before `fn` was through, so that it may not have been alone,
     * that is a warning of the process; with `throwOnReleaseError` it is thrown, unless `fn` threw.
     */
    withLock<T>(key: string, fn: (ticket: Ticket) => T | PromiseLike<T>): Promise<T>;
    /**
     * The same with a lease that is renewed, as by the `keep` of a ticket: for a section that may take longer than a
     * lease. `signal` aborts when the lock is lost all the same. Where the server renews no leases, this rejects with
     * `TicketUnsupported`, and the section does not run.
     */
    withLock<T>(key: string, options: AcquireOptions & Keeping, fn: (ticket: Ticket, signal: AbortSignal) => T | PromiseLike<T>): Promise<T>;
    /**
     * The same, with options.
     */
    withLock<T>(key: string, options: AcquireOptions | undefined, fn: (ticket: Ticket) => T | PromiseLike<T>): Promise<T>;
    /**
     * The same with several locks, which are acquired as by `acquireAll`.
     */
    withLock<T>(keys: Keys, fn: (tickets: Tickets) => T | PromiseLike<T>): Promise<T>;
    /**
     * The same, with options. There is a `signal` if the leases are renewed.
     */
    withLock<T, K extends number | undefined = undefined>(keys: Keys, options: (AcquireOptions & {
        keep?: K;
    }) | undefined, fn: (tickets: Tickets, signal: K extends number ? AbortSignal : undefined) => T | PromiseLike<T>): Promise<T>;
    /**
     * Gives back the lock that was granted under exactly this token, wherever it was granted. A ticket does that by
     * itself; this is for a `Grant`.
     */
    release(key: string, token: bigint): Promise<void>;
    /**
     * Waits until a session is open that can be asked for locks. Rejects with `TicketAuthError`, `TicketTlsError` or
     * `TicketWrongDomain` as soon as every connection fails for that reason; with `TicketNotConnected` when the time
     * (in seconds, default 10) is over; with `TicketClosed`.
     */
    waitReady(timeout?: number): Promise<void>;
    /** How the connections stand, in the order of the addresses. */
    connections(): ConnectionStatus[];
    /**
     * Ends the broker in order, within 5 s, and within 2 s where no server answers. No acquire begins
     * any more, those that wait end (`TicketClosed`, or `TicketIndeterminate` where that cannot be
     * known), and every lock that a ticket still holds is given back: what shall outlive the broker is
     * detached before. Closing twice does no harm.
     */
    close(): Promise<void>;
    /** `close`, for `await using`. */
    [Symbol.asyncDispose](): Promise<void>;
}

/**
 * What a broker is told besides where the servers are.
 */
export type ConnectOptions = Omit<BrokerOptions, "addrs">;

/**
 * What a broker is told.
 */
export type BrokerOptions = {
    /**
     * The servers, as `host:port`: all nodes of a cluster.
     * One text may list several, with commas. An IPv6 address stands in brackets; without a port it
     * is 5225.
     */
    addrs: string | readonly string[];
    /**
     * The secret shared with the servers. Default: none.
     */
    secret?: string | Uint8Array | undefined;
    /**
     * `true` for TLS with the system's roots. Default: plain TCP.
     */
    tls?: boolean | TlsOptions | undefined;
    /**
     * Talk only to servers of this fencing domain (32 hexadecimal digits), so
     * that tokens stay comparable. Default: any.
     */
    expectDomain?: string | undefined;
    /**
     * How many acquires, and how many releases, may be pending at once; more are
     * refused. Default: 16,384.
     */
    maxPending?: number | undefined;
    /**
     * Dial only the addresses in `addrs`. By default a server may name
     * another one as the leader, which is dialled too.
     */
    onlyConfigured?: boolean | undefined;
    /**
     * What operators see beside the locks that this broker holds; the first 48 bytes
     * count. Default: program and host, such as `payroll.js@db3`; empty: no name.
     */
    clientName?: string | undefined;
    /**
     * The older name of `secret`. Give one of the two.
     */
    token?: string | Uint8Array | undefined;
};

/**
 * How TLS is spoken. By default the certificates that Node's machine trusts, and the host of each address.
 */
export type TlsOptions = {
    /**
     * A PEM file with the certificates to trust, in place of the system's.
     */
    caFile?: string | undefined;
    /**
     * The same as text or bytes; both may be given.
     */
    caPem?: string | Uint8Array | undefined;
    /**
     * The name that the certificate must have, in place of each address's host.
     */
    serverName?: string | undefined;
    /**
     * Turns every check of the certificate off: anyone on
     * the path can then read and change all that is said, and hand out locks. For experiments only.
     */
    dangerouslyAcceptAnyCertificate?: boolean | undefined;
};

/**
 * What an acquire asks for. Times are in seconds; fractions are rounded up.
 */
export type AcquireOptions = {
    /**
     * How long to wait for the lock, 0 (one immediate try that never queues) to 255.
     * Default: 30.
     */
    wait?: number | undefined;
    /**
     * After how long the server takes the lock back by itself, 1 to 250: longer than
     * the slowest run of the critical section. Default: 60.
     */
    lease?: number | undefined;
    /**
     * The least time that must be left of the lease at the grant; with less, it
     * is given back. Default: any.
     */
    minRemaining?: number | undefined;
    /**
     * Whether the end of `withLock` or
     * `await using` throws if the lock cannot be released there, in most cases because its lease had
     * run out. Default: a warning of the process, since what was done under the lock stands.
     */
    throwOnReleaseError?: boolean | undefined;
    /**
     * Aborted, it ends the acquire with its reason: a waiter leaves the queue, a
     * late grant is given back.
     */
    signal?: AbortSignal | undefined;
};

/**
 * An acquire under way: the promise of a ticket.
 */
export interface Acquire extends Acquiring<Ticket> {
    /**
     * Asks the server where this acquire stands in its queue. Rejects with `TicketUnsupported` if the server does
     * not tell places, and with `TicketNotConnected` when no answer came within 5 s.
     */
    place(): Promise<Place>;
}

/**
 * An acquire under way: the promise of what it acquires.
 */
export interface Acquiring<T> extends Promise<T> {
    /**
     * Ends it with this reason, by default an `AbortError`: a waiter leaves the queue, a late grant is given back.
     * Does nothing once it is settled.
     */
    cancel(reason?: unknown): void;
}

/**
 * A lock that is held. Give it back with `release`, which tells whether it was still held.
 *
 * Holding a ticket proves little to a database: a process can sleep through the end of its lease. Store the token
 * with what the lock protects, and refuse writes with a smaller one, in the same transaction.
 */
export class Ticket {
    private constructor();
    /** The lock's name. */
    get key(): string;
    /** The fencing token: greater than that of every earlier grant in the domain, whatever the key. */
    get token(): bigint;
    /** The owner number of the acquire, as the server knows it. */
    get owner(): bigint;
    /**
     * Turns the ticket into plain data, for handing the lock to another process. Nothing releases it by itself then,
     * but the end of its lease.
     */
    detach(): Grant;
    /** Plain data for `JSON.stringify`, with 64-bit numbers as texts. */
    toJSON(): LockJson;
    /** The fencing domain, within which tokens compare, where the server named one: 32 hexadecimal digits. */
    get domain(): string | null;
    /**
     * Seconds that are surely left of the lease, of several locks the least; 0 when nothing is, or after the release.
     */
    remaining(): number;
    /**
     * Asks for a lease that lasts `lease` seconds from now on, 1 to 250; fractions are rounded up. Tokens stay, and
     * `remaining` tells the new end, which is never earlier than the old one. Tried for up to 5 s.
     *
     * If it rejects, the lease ends as before:
     * - `TicketNotHeld`: it is over already, and somebody else may have the lock
     * - `TicketNotConnected`: no answer came
     * - `TicketBusy`: the server renews it no further, or not yet
     * - `TicketUnsupported`: the server is of an older version
     * - and `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`, `TicketAuthError`, `TicketTlsError`,
     *   `TicketWrongDomain`, as for an acquire
     *
     * Where that fails for several locks, the `others` of the error have the rest.
     */
    renew(lease: number): Promise<void>;
    /**
     * Has the lease renewed each time a third of it is over, for at most `upTo` seconds from now, until the ticket is
     * released, detached or disposed of. That goes on while the event loop is busy. What it returns tells if the lock, or
     * the first of several, is lost all the same.
     *
     * Throws `TicketUnsupported` if the server renews no leases, `TicketInvalidInput` if the ticket is kept already,
     * `TicketNotHeld` if it was released or detached, and `TicketClosed`.
     *
     * ```js
     * const { signal } = ticket.keep(6 * 3600);
     * await writeReport({ signal });
     * await ticket.release();
     * ```
     */
    keep(upTo: number): Kept;
    /**
     * Gives the lock back. Tried for up to 5 s, over every connection that can serve. Rejects with `TicketNotHeld`
     * if the lease had run out, and with `TicketReleaseUnconfirmed` if no word came.
     *
     * Where that fails for several locks, the `others` of the error have the rest. What is in neither was released.
     */
    release(): Promise<void>;
    /**
     * `release`, for `await using`; nothing if it was released or detached. What was done under the
     * lock stands whatever comes of its release, so a failure is a warning, unless the acquire asked
     * for it with `throwOnReleaseError`.
     */
    [Symbol.asyncDispose](): Promise<void>;
    /** Gives it back in the background, for `using`: whether it was still held is not told. */
    [Symbol.dispose](): void;
}

/** A held lock as plain data, released by `TicketBroker.release(key, token)`. */
export class Grant {
    private constructor();
    readonly key: string;
    readonly token: bigint;
    readonly owner: bigint;
    readonly domain: string | null;
    /**
     * What was surely left of the lease when the ticket was detached, in seconds.
     */
    readonly remaining: number;
    /** Plain data for `JSON.stringify`, with 64-bit numbers as texts. */
    toJSON(): LockJson;
}

/**
 * A held lock as JSON has it: numbers of 64 bits are texts.
 */
export type LockJson = {
    key: string;
    token: string;
    owner: string;
    domain: string | null;
    remaining: number;
};

/** A lock whose lease is renewed, or several. It holds nothing by itself: keep a reference to the ticket, too. */
export interface Kept {
    /**
     * Aborts when the lock, or the first of several, is lost: a fifth of the lease, at most 2 s, before somebody else may
     * have it. Stop what it protects. Its reason is a `TicketNotHeld`, or a `TicketClosed` if the broker was closed. Once
     * the lock was given back, it never aborts.
     */
    get signal(): AbortSignal;
    /**
     * Waits until the lock ends: `true` if it is lost, `false` if it was released, detached or disposed of before that.
     * Never rejects, and does not keep the process alive.
     */
    lost(): Promise<boolean>;
}

/**
 * Where an acquire stands in the queue of its key.
 */
export type Place = {
    /**
     * 1 is the head of the queue. 0: not in the queue, since the acquire was not sent yet, or is over.
     */
    place: number;
    /**
     * How many wait for the key.
     */
    waiters: number;
};

/**
 * Several keys: an array, a set, or anything else that names one after the other. One text is one key.
 */
export type Keys = Iterable<string> & object;

/**
 * An acquire of several locks under way: the promise of their tickets.
 */
export interface AcquireAll extends Acquiring<Tickets> {
}

/**
 * Several locks that are held, acquired together. They are used like a `Ticket`.
 *
 * Each lock has a fencing token of its own. What is protected by two of them stores both tokens, and is written only
 * where neither stored one is greater.
 *
 * ```js
 * const both = await broker.acquireAll(['account:7', 'account:12']);
 * // … write to the database, together with both.tokens.get('account:7') and the other one …
 * await both.release();
 * ```
 */
export class Tickets {
    private constructor();
    /**
     * The fencing token of each lock by its name, in the order in which they were taken: that of the bytes of their names.
     */
    get tokens(): ReadonlyMap<string, bigint>;
    /**
     * Turns the tickets into plain data, one for each lock, in the order of `tokens`. Nothing releases the locks by itself
     * then, but the end of their leases.
     */
    detach(): Grant[];
    /**
     * Plain data for `JSON.stringify`, with 64-bit numbers as texts.
     */
    toJSON(): LocksJson;
    /** The fencing domain, within which tokens compare, where the server named one: 32 hexadecimal digits. */
    get domain(): string | null;
    /**
     * Seconds that are surely left of the lease, of several locks the least; 0 when nothing is, or after the release.
     */
    remaining(): number;
    /**
     * Asks for a lease that lasts `lease` seconds from now on, 1 to 250; fractions are rounded up. Tokens stay, and
     * `remaining` tells the new end, which is never earlier than the old one. Tried for up to 5 s.
     *
     * If it rejects, the lease ends as before:
     * - `TicketNotHeld`: it is over already, and somebody else may have the lock
     * - `TicketNotConnected`: no answer came
     * - `TicketBusy`: the server renews it no further, or not yet
     * - `TicketUnsupported`: the server is of an older version
     * - and `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`, `TicketAuthError`, `TicketTlsError`,
     *   `TicketWrongDomain`, as for an acquire
     *
     * Where that fails for several locks, the `others` of the error have the rest.
     */
    renew(lease: number): Promise<void>;
    /**
     * Has the lease renewed each time a third of it is over, for at most `upTo` seconds from now, until the ticket is
     * released, detached or disposed of. That goes on while the event loop is busy. What it returns tells if the lock, or
     * the first of several, is lost all the same.
     *
     * Throws `TicketUnsupported` if the server renews no leases, `TicketInvalidInput` if the ticket is kept already,
     * `TicketNotHeld` if it was released or detached, and `TicketClosed`.
     *
     * ```js
     * const { signal } = ticket.keep(6 * 3600);
     * await writeReport({ signal });
     * await ticket.release();
     * ```
     */
    keep(upTo: number): Kept;
    /**
     * Gives the lock back. Tried for up to 5 s, over every connection that can serve. Rejects with `TicketNotHeld`
     * if the lease had run out, and with `TicketReleaseUnconfirmed` if no word came.
     *
     * Where that fails for several locks, the `others` of the error have the rest. What is in neither was released.
     */
    release(): Promise<void>;
    /**
     * `release`, for `await using`; nothing if it was released or detached. What was done under the
     * lock stands whatever comes of its release, so a failure is a warning, unless the acquire asked
     * for it with `throwOnReleaseError`.
     */
    [Symbol.asyncDispose](): Promise<void>;
    /** Gives it back in the background, for `using`: whether it was still held is not told. */
    [Symbol.dispose](): void;
}

/**
 * Several held locks as JSON has them: numbers of 64 bits are texts.
 */
export type LocksJson = {
    tokens: Record<string, string>;
    domain: string | null;
    remaining: number;
};

/**
 * What `withLock` is told of a section that may take longer than a lease.
 */
export type Keeping = {
    /**
     * For how many seconds, at most, the lease is renewed while the section runs.
     */
    keep: number;
};

/** How one connection of a broker stands. */
export interface ConnectionStatus {
    /**
     * The address, as it was configured or as a server named it.
     */
    readonly address: string;
    /**
     * Whether a session is open.
     */
    readonly open: boolean;
    /**
     * The server's fencing domain, where it named one.
     */
    readonly domain: string | null;
    /**
     * The server's node id, where it named one.
     */
    readonly node: bigint | null;
    /**
     * Whether that node leads; `null`: nothing is known.
     */
    readonly leads: boolean | null;
    /**
     * Whether protocol extension 1 is spoken.
     */
    readonly extension: boolean;
    /**
     * Why the last attempt failed or the last session ended; `null` while open.
     */
    readonly lastError: string | null;
    /**
     * Plain data for `JSON.stringify`, with 64-bit numbers as texts.
     */
    toJSON(): object;
}

/**
 * What every error of Ticketing is. Nothing was acquired, unless the class says that it cannot be known.
 */
export abstract class TicketError extends Error {
    constructor(message: string, about?: TicketErrorAbout);
    /**
     * The kind of failure.
     */
    readonly code: TicketErrorCode;
    /**
     * The lock that was asked for, where it is a legal name.
     */
    readonly key: string | undefined;
    /**
     * The owner number of the acquire, as the server knows it.
     */
    readonly owner: bigint | undefined;
    /**
     * The fencing token that a renewal or a release named.
     */
    readonly token: bigint | undefined;
    /** What went wrong with other locks in the same call, where it was about several. */
    get others(): readonly TicketError[];
    /**
     * Plain data for `JSON.stringify`, with 64-bit numbers as texts.
     */
    toJSON(): object;
}

/**
 * What an error is about.
 */
export type TicketErrorAbout = {
    key?: string | undefined;
    owner?: bigint | undefined;
    token?: bigint | undefined;
    others?: readonly TicketError[] | undefined;
};

/**
 * The kinds of failure; the same names in every language.
 */
export type TicketErrorCode = "timeout" | "busy" | "not_connected" | "indeterminate" | "insufficient_lease" | "not_held" | "release_unconfirmed" | "auth" | "tls" | "wrong_domain" | "invalid_input" | "client_capacity" | "closed" | "unsupported";

/** The wait ran out in the queue. The lock was not acquired. */
export class TicketTimeout extends TicketError {
    readonly code: "timeout";
}

/** The server said no: it is at a limit, or does not lead now. Not acquired, or not renewed. */
export class TicketBusy extends TicketError {
    readonly code: "busy";
}

/** There was no usable connection in time. Not acquired: nothing was sent. Or not known to be renewed. */
export class TicketNotConnected extends TicketError {
    readonly code: "not_connected";
}

/** The acquire was sent and its outcome is unknown. Do not enter the critical section. */
export class TicketIndeterminate extends TicketError {
    readonly code: "indeterminate";
    /**
     * Asks the leading server for up to `timeout` seconds (default 5): a ticket, if the lock is held after all, or
     * `null`, if it was not acquired and never will be.
     *
     * Rejects with `TicketIndeterminate` again while nobody could say, after which this can be called again.
     */
    verify(timeout?: number): Promise<Ticket | null>;
}

/** The lock came with too little of its lease left, and was released. */
export class TicketInsufficientLease extends TicketError {
    readonly code: "insufficient_lease";
}

/**
 * Not held under that token: the lease ran out, or it was released before. Others may have had the lock since.
 *
 * As the reason of a signal: that will be so in a moment.
 */
export class TicketNotHeld extends TicketError {
    readonly code: "not_held";
}

/** The release was not confirmed in time. The lease will end the lock. */
export class TicketReleaseUnconfirmed extends TicketError {
    readonly code: "release_unconfirmed";
}

/** The server refused the client secret. */
export class TicketAuthError extends TicketError {
    readonly code: "auth";
}

/** TLS could not be set up, or the certificate is not trusted. */
export class TicketTlsError extends TicketError {
    readonly code: "tls";
}

/** The server belongs to another fencing domain than the expected one. */
export class TicketWrongDomain extends TicketError {
    readonly code: "wrong_domain";
}

/** An argument breaks a rule; nothing was sent. */
export class TicketInvalidInput extends TicketError {
    readonly code: "invalid_input";
}

/** Too many requests are pending in this client; nothing was sent. */
export class TicketClientCapacity extends TicketError {
    readonly code: "client_capacity";
}

/** The broker is closed. */
export class TicketClosed extends TicketError {
    readonly code: "closed";
}

/** The server does not speak the protocol extension that this needs. */
export class TicketUnsupported extends TicketError {
    readonly code: "unsupported";
}
