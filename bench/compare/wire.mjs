// A bare wire client: one pipelined connection, without renewal or failover. Each caller must have its own key.

import { hash } from 'node:crypto';
import { once } from 'node:events';
import { connect } from 'node:net';

const [ACQUIRE, RELEASE, LF] = Buffer.from('AR\n');

/** The length of each expected response before its key. */
const HEADERS = { [ACQUIRE]: 17, [RELEASE]: 9 };

export async function bare(address) {
  const [host, port] = address.split(':');
  const socket = connect({ host, port: Number(port), noDelay: true });
  const [greeting] = await once(socket, 'data');
  socket.write(`${hash('sha256', String(greeting).trim().split(' ')[1], 'base64url')}\n`);
  const [notice] = await once(socket, 'data');
  if (!String(notice).startsWith('L')) throw new Error(`handshake failed: ${notice}`);

  // In Latin-1, a string has one character for each byte.
  socket.setEncoding('latin1');
  const pending = new Map();
  let [input, output, owner] = ['', '', 0];
  socket.on('data', (data) => {
    input += data;
    let start = 0;
    while (start < input.length) {
      const op = input.charCodeAt(start);
      if (op === LF) {
        start += 1;
        continue;
      }
      if (!HEADERS[op]) throw new Error(`unexpected response: ${input[start]}`);
      const end = input.indexOf('\n', start + HEADERS[op]);
      if (end < 0) break;
      pending.get(input.slice(start + HEADERS[op], end))(input.slice(start + 1, start + 9));
      start = end + 1;
    }
    input = input.slice(start);
  });

  // The requests of one loop iteration share a write.
  function flush() {
    socket.write(output, 'latin1');
    output = '';
  }

  function call(header, key) {
    if (!output) setImmediate(flush);
    output += `${header}${key}\n`;
    return new Promise((resolve) => pending.set(key, resolve));
  }

  return {
    versions: () => 'protocol 1',
    async hold(key, work) {
      // No wait, a lease of 60 s, and any eight bytes as the owner.
      const token = await call(`A\x00\x3c${(++owner).toString(36).padStart(8)}`, key);
      await work();
      await call(`R${token}`, key);
    },
    close: () => socket.end(),
  };
}
