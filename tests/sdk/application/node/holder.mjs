// Runs the calls that the store requests with `hold` and `tryHold`, and reports their outcomes.

import { TicketError, fromEnv } from 'ticketing';

import { withStore } from './work.mjs';

const broker = fromEnv();

/** @type {(line: string) => Promise<string>} Sends one request on a new connection. Exits if the store fails. */
async function request(line) {
  let reply = '';
  await withStore(async (send) => (reply = await send(line))).catch((error) => {
    console.error(error);
    process.exit(1);
  });
  return reply;
}

/** @type {(verb: string, id: string, key: string) => Promise<string>} Returns the outcome's kind and message. */
async function call(verb, id, key) {
  const work = (/** @type {import('ticketing').Ticket} */ { token }) => request(`work ${id} ${token}`);
  try {
    if (verb === 'try') return (await broker.tryHold(key, { holdAtLeast: 60 }, work)).skipped ? 'skipped' : 'ok';
    await broker.hold(key, work);
    return 'ok';
  } catch (error) {
    return `${error instanceof TicketError ? error.code : 'other'} ${String(error).replaceAll('\n', ' ')}`;
  }
}

async function caller() {
  for (;;) {
    const [verb, id, key] = (await request(`next ${process.env.SERVICE_NAME}`)).split(' ');
    await request(`outcome ${id} ${await call(verb, id, key)}`);
  }
}

await Promise.all([caller(), caller(), caller()]);
