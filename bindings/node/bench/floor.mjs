// Measures the best case for JavaScript: 64 tasks exchange acquire-sized and release-sized frames with the echo server
// in `bench/`, without any lock logic.
//
//   node bench/floor.mjs HOST:PORT CYCLES

import net from 'node:net';

const TASKS = 64;
const [address, count] = process.argv.slice(2);
const [host, port] = address.split(':');
const cycles = Number(count);

const ACQUIRE = { request: frame('A', 20), responseBytes: 26 };
const RELEASE = { request: frame('R', 18), responseBytes: 18 };

function frame(op, bytes) {
  const frame = Buffer.alloc(bytes);
  frame.write(op);
  return frame;
}

// Requests from one microtask batch are sent in a single write. Responses arrive in request order.
class Connection {
  #socket = net.connect({ host, port: Number(port), noDelay: true });
  #requests = [];
  #waiting = [];
  #received = 0;

  constructor() {
    this.#socket.on('data', (bytes) => {
      this.#received += bytes.length;
      let completed = 0;
      while (completed < this.#waiting.length && this.#received >= this.#waiting[completed].responseBytes) {
        this.#received -= this.#waiting[completed].responseBytes;
        this.#waiting[completed].resolve();
        completed += 1;
      }
      this.#waiting.splice(0, completed);
    });
  }

  send({ request, responseBytes }) {
    if (this.#requests.length === 0) queueMicrotask(() => this.#socket.write(Buffer.concat(this.#requests.splice(0))));
    this.#requests.push(request);
    return new Promise((resolve) => this.#waiting.push({ responseBytes, resolve }));
  }
}

const connection = new Connection();
let left = cycles;

async function task() {
  while (left > 0) {
    left -= 1;
    await connection.send(ACQUIRE);
    await connection.send(RELEASE);
  }
}

const start = performance.now();
await Promise.all(Array.from({ length: TASKS }, task));
const secs = (performance.now() - start) / 1000;
console.log(JSON.stringify({ tasks: TASKS, cycles, secs, cycles_per_sec: cycles / secs }));
process.exit();
