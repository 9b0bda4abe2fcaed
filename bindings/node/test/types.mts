// Usage that the types must accept or reject. This file is compiled but never run.

import {
  TicketBroker,
  TicketError,
  TicketIndeterminate,
  TicketTimeout,
  fromEnv,
  keyFor,
  type Acquire,
  type AcquireAll,
  type Grant,
  type Kept,
  type KeyStatus,
  type Leader,
  type LossReason,
  type Place,
  type Ticket,
  type Tickets,
} from 'ticketing';

const broker = new TicketBroker({
  addrs: ['a:5225', 'b:5225'],
  secret: Buffer.from('a secret of 16+ bytes'),
  tls: { caFile: 'ca.pem', serverName: 'locks.internal' },
  expectDomain: undefined,
  maxPending: 10,
});
TicketBroker.connect('a:5225', 'b:5225');
TicketBroker.connect('a:5225', { tls: true });
TicketBroker.connect(['a:5225', 'b:5225'], { secret: 'a secret of 16+ bytes' });

export async function use(signal: AbortSignal): Promise<bigint> {
  const acquire: Acquire = broker.acquire('k', { wait: 5, lease: 10, minRemaining: 1, signal });
  const place: Place = await acquire.place();
  acquire.cancel(new Error(`number ${place.place}`));
  const ticket: Ticket = await acquire;
  const { token, owner }: { token: bigint; owner: bigint } = ticket;
  const text: string = ticket.toJSON().token;
  const grant: Grant = ticket.detach();
  await broker.release(grant.key, grant.token);
  await (await broker.acquire('k', 5, 10)).release();
  await (await broker.tryAcquire('k', { lease: 5 })).release();
  const length: number = await broker.hold('k', (held) => held.key.length);
  const async: string = await broker.hold('k', { wait: 1 }, async (held) => held.key);
  const visit = (held: Ticket): number => held.remaining();
  const times: number = await broker.hold('k', { wait: 1 }, visit);
  const response: Response = await broker.hold('k', { wait: 1, keep: 3600 }, (_held, signal) => fetch('http://a/', { signal }));
  await broker.hold('k', { keep: 3600 }, (held) => held.renew(60));
  const node: bigint | null | undefined = broker.connections()[0]?.node;
  console.log(text, length, async, times, response, node);
  await using held = await broker.acquire('k');
  await using closing = broker;
  const kept: Kept = held.keep(3600);
  const lost: boolean = await kept.lost();
  kept.signal.throwIfAborted();
  console.log(held.remaining(), closing, lost);
  return token + owner;
}

export async function useMultiple(keys: Set<string>): Promise<bigint | undefined> {
  const acquire: AcquireAll = broker.acquireAll(['a', 'b'], { wait: 5 });
  acquire.cancel();
  await using both: Tickets = await acquire;
  await (await broker.acquireAll(keys, 5, 10)).release();
  const grants: Grant[] = both.detach();
  const count: number = await broker.hold(['a', 'b'], (held) => held.tokens.size);
  const left: number = await broker.hold(keys, { wait: 5 }, async (held) => held.remaining());
  const response: Response = await broker.hold(keys, { keep: 3600 }, (_held, signal) => fetch('http://a/', { signal }));
  console.log(grants, count, left, response);
  return both.tokens.get('a');
}

export async function useOptional(keep: number | undefined, holdAtLeast: number | undefined): Promise<boolean> {
  await broker.hold(keyFor('Main Hall'), (_held, signal) => signal.throwIfAborted());
  await broker.hold(['a'], { keep, holdAtLeast }, (_held, signal) => signal.throwIfAborted());
  return broker.hold('k', { keep, holdAtLeast }, (_held, signal) => signal.aborted);
}

export async function adopt(grant: Grant, json: string): Promise<LossReason | undefined> {
  const ticket: Ticket = await broker.adopt(grant, 30);
  const parsed: Ticket = await broker.adopt(grant.toJSON(), { lease: undefined });
  const tickets: Tickets = await broker.adopt([grant]);
  await using either = await broker.adopt(json);
  console.log(parsed, tickets, either.signal.aborted);
  return ticket.keep(60).reason;
}

export async function share(): Promise<[bigint, number, number]> {
  const acquire = broker.acquire('k', { limit: 4 });
  const { place }: Place = await acquire.setLimit(8);
  await broker.hold('k', { shared: true }, (held) => held.generation + 1n);
  const { generation, slot, limit }: Grant = (await acquire).detach();
  return [generation, slot + place, limit];
}

export async function elect(signal: AbortSignal): Promise<string | undefined> {
  const token: bigint = await broker.campaign('k', 'a', (held) => held.token);
  const isLost: boolean = await broker.campaign('k', 'a', { wait: 5, signal }, async (_held, lost) => lost.aborted);
  const status: KeyStatus = await broker.status('k');
  const leader: Leader | null = await broker.leader('k');
  console.log(token, isLost, status.holders, leader?.token);
  for await (const next of broker.watch('k', { signal })) {
    // @ts-expect-error: there may be no leader
    return next.value;
  }
  // @ts-expect-error: a leadership is exclusive
  await broker.campaign('k', 'a', { limit: 2 }, () => {});
  return undefined;
}

export function handleError(error: unknown): string {
  if (error instanceof TicketIndeterminate) {
    error.verify(5).then((ticket: Ticket | null) => ticket?.release());
    const code: 'indeterminate' = error.code;
    return code;
  }
  if (error instanceof TicketTimeout) return error.key ?? 'no key';
  if (error instanceof TicketError) {
    if (error.others.length > 0) return error.others.map(({ key }) => key).join();
    if (error.transient || error.reason === 'time_limit') return 'again';
    switch (error.code) {
      case 'busy':
        return 'later';
      // @ts-expect-error: there is no such kind
      case 'late':
        return 'never';
      default:
        return error.name;
    }
  }
  return 'something else';
}

export function invalidUsage(ticket: Ticket): void {
  // @ts-expect-error: a token is a bigint
  broker.release('k', 7);
  // @ts-expect-error: a duration is not a string
  broker.acquire('k', '5');
  // @ts-expect-error: there is no such unit
  broker.acquire('k', { wait: { minutes: 5, second: 1 } });
  // @ts-expect-error: a month has no fixed length
  ticket.keep({ months: 1 });
  // @ts-expect-error: in this position, an object has options
  broker.acquire('k', { minutes: 5 });
  // @ts-expect-error: there is no such option
  broker.acquire('k', { leese: 5 });
  // @ts-expect-error: tryAcquire has no wait option
  broker.tryAcquire('k', { wait: 5 });
  // @ts-expect-error: only a hold accepts keep
  broker.acquire('k', { keep: 5 });
  // @ts-expect-error: the second parameter is the signal
  broker.hold('k', { wait: 5 }, (_held: Ticket, times: number) => times);
  // @ts-expect-error: a string is not a list of keys
  broker.acquireAll('ab');
  // @ts-expect-error: a grant has a token
  broker.adopt({ key: 'k' });
  // @ts-expect-error: the limit is required
  ticket.keep();
  // @ts-expect-error: addrs is required
  new TicketBroker({ secret: 'a secret of 16+ bytes' });
  // @ts-expect-error: the constructor is private
  new (ticket.constructor as typeof Ticket)();
  // @ts-expect-error: token is read-only
  ticket.token = 7n;
}

export async function attempt(broker: TicketBroker, message: import('ticketing').LockMessage): Promise<number> {
  const result = await broker.tryHold(message.keys, { keep: 5 }, ({ tokens }) => tokens.size);
  // @ts-expect-error: a skipped block has no value
  result.value.toFixed();
  return result.skipped ? 0 : result.value;
}

export async function hold(options: import('ticketing').HoldOptions): Promise<bigint> {
  const broker: TicketBroker = fromEnv({ drainTimeout: 25 });
  // @ts-expect-error: the addresses come from the environment
  fromEnv({ addrs: 'a' });
  // @ts-expect-error: hold always resolves
  broker.hold('k', { resolve: false }, () => {});
  const { value = 0 } = await broker.tryHold(['a', 'b'], { holdAtLeast: { seconds: 30 }, keep: 60 }, ({ tokens }) => tokens.size);
  return broker.hold('k', options, async ({ token }, signal) => (signal.aborted ? BigInt(value) : token));
}

export async function unscoped(broker: TicketBroker, options: import('ticketing').HoldOptions): Promise<bigint | undefined> {
  // @ts-expect-error: this may be a missing callback
  broker.hold('k', undefined);
  // @ts-expect-error: the callback is missing
  broker.hold('k', options, undefined);
  // @ts-expect-error: a promise is neither a callback nor options
  broker.hold('k', Promise.resolve());
  await using one = await broker.hold('k');
  await using share = await broker.hold('s', { shared: true, wait: 0 });
  await using list = await broker.hold(['a', 'b']);
  await using set = await broker.hold(new Set(['c']), options);
  return list.tokens.get(one.key) ?? set.tokens.get(share.key);
}
