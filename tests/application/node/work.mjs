// The application logic of the service, which the test harness observes and paces. Requires `node --expose-gc`.

import { connect } from 'node:net';
import { createInterface } from 'node:readline';

const { SERVICE_NAME, STORE_ADDRESS } = process.env;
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

/** @type {(ticket: import('ticketing').Ticket, stop: AbortSignal) => Promise<void>} */
export function work({ key, token, generation, slot, lossSignal }, stop) {
  return withStore(async (request) => {
    await request(`start ${SERVICE_NAME} ${key} ${token} ${generation} ${slot}`);
    // A promise cannot be cancelled, so `cancel` is the same as `more`.
    for (let reply; reply !== 'done'; ) {
      if (lossSignal.aborted) {
        await request(`lost ${lossSignal.reason.reason}`);
        break;
      }
      reply = await request(stop.aborted ? 'step stopping' : 'step running');
      if (reply === 'gc') gc();
    }
    await request('end');
  });
}

/** @type {(error: Error & { code?: string }) => Promise<void>} */
export function report({ code = 'other', message }) {
  return withStore((request) => request(`error ${SERVICE_NAME} ${code} ${message.replaceAll('\n', ' ')}`));
}
