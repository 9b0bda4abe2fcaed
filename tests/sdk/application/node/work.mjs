// The application logic of the service, which the test harness observes and paces. Requires `node --expose-gc`.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { TicketError, fromEnv } from 'ticketing';

const { HOLDER, SERVICE_NAME, STORE_ADDRESS } = process.env;
const { hostname, port } = new URL(`tcp://${STORE_ADDRESS}`);

/** @type {(session: (request: (line: string) => Promise<string>) => Promise<unknown>) => Promise<void>} */
async function withStore(session) {
  const socket = connect({ host: hostname, port: Number(port), noDelay: true });
  const replies = createInterface({ input: socket })[Symbol.asyncIterator]();
  try {
    await session(async (line) => {
      socket.write(`${line}\n`);
      const { done, value } = await replies.next();
      if (done) throw new Error('the store closed the connection');
      return value;
    });
  } finally {
    socket.destroy();
  }
}

/**
 * Collects garbage while two more blocks await a promise that never settles, which makes their tickets unreachable.
 * Such blocks cannot end, so they have their own client and keys.
 */
async function collectGarbage() {
  const broker = fromEnv();
  const [lock, election] = [`lock:${randomUUID()}`, `election:${randomUUID()}`];
  const endless = (onStart) => () => new Promise(() => onStart());
  await new Promise((resolve) => broker.hold(lock, endless(resolve)));
  await new Promise((resolve) => broker.campaign(election, SERVICE_NAME, endless(resolve)));
  // The client holds a new ticket for a few milliseconds, and finalizers run in a later task.
  await sleep(20);
  gc();
  await sleep(20);
  for (const key of [lock, election]) assert.equal((await broker.status(key)).holders, 1, `${key} was released`);
  // In the background, because it waits 5 s for the blocks.
  void broker.close();
}

/** @type {(ticket: import('ticketing').Ticket, stop: AbortSignal) => Promise<void>} */
export function work(ticket, stop) {
  const { key, token, generation, slot, lossSignal } = ticket;
  return withStore(async (request) => {
    await request(`start ${SERVICE_NAME} ${key} ${token} ${generation} ${slot}`);
    {
      // An inner block must not release the lock.
      await using _inner = ticket;
    }
    // A promise cannot be cancelled, so `cancel` is the same as `more`.
    for (let reply; reply !== 'done'; ) {
      if (lossSignal.aborted) {
        await request(`lost ${lossSignal.reason.reason}`);
        break;
      }
      reply = await request(stop.aborted ? 'step stopping' : 'step running');
      if (reply === 'gc' && key === 'stock') await collectGarbage();
    }
    await request('end');
  });
}

/** @type {(error: Error & { code?: string }) => Promise<void>} */
export function report({ code = 'other', message }) {
  return withStore((request) => request(`error ${SERVICE_NAME} ${code} ${message.replaceAll('\n', ' ')}`));
}

/** @type {(broker: import('ticketing').TicketBroker) => Promise<void>} */
function makeCalls(broker) {
  return withStore(async (request) => {
    for (;;) {
      const [verb, id, key] = (await request(`next ${SERVICE_NAME}`)).split(' ');
      // On its own connection, so that the store notices an outcome that precedes the end of the block.
      const block = ({ token }) => withStore((send) => send(`work ${id} ${token}`));
      let outcome = 'ok';
      try {
        if (verb === 'hold') await broker.hold(key, block);
        else if ((await broker.tryHold(key, { holdAtLeast: 60 }, block)).skipped) outcome = 'skipped';
      } catch (error) {
        outcome = `${error instanceof TicketError ? error.code : 'other'} ${String(error).replaceAll('\n', ' ')}`;
      }
      await request(`outcome ${id} ${outcome}`);
    }
  });
}

/** If HOLDER is set, makes the calls that the store assigns, and never returns. */
export async function runTestCalls(broker) {
  if (HOLDER) await Promise.all([makeCalls(broker), makeCalls(broker), makeCalls(broker)]);
}
