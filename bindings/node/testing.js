'use strict';

// Starts real servers for tests. The addon is loaded only for an in-process server.

const { events, requireExternal } = require('./lib/host.js');

/** @type {typeof import('node:child_process')} */
const { spawn } = requireExternal('node:child_process');
/** @type {typeof import('node:readline')} */
const { createInterface } = requireExternal('node:readline');
const { once } = events;

/** The environment variable with the path of the server binary. It overrides the package and PATH. */
const SERVER_BIN_VAR = 'TICKETING_SERVER_BIN';

/** The startup timeout. Startup normally takes a few milliseconds. */
const STARTUP_TIMEOUT_MS = 30_000;

/** Keeps in-process servers reachable: garbage collection would stop one whose address is still in use. */
const running = new Set();

/** A lock server for tests. */
class Server {
  /** The listen address, `127.0.0.1:PORT`, to pass to `TicketBroker`. */
  address;
  #shutdown;

  /**
   * @internal
   * @param {string} address
   * @param {() => Promise<void>} shutdown
   */
  constructor(address, shutdown) {
    this.address = address;
    this.#shutdown = shutdown;
  }

  /** Stops the server immediately. Idempotent. */
  async stop() {
    await this.#shutdown();
  }

  /** Calls `stop`, for `await using`. */
  async [Symbol.asyncDispose]() {
    await this.stop();
  }
}

/**
 * Starts a lock server for tests, and waits until it is listening.
 *
 * The server stores its state in memory, and listens on an ephemeral loopback port. It does not keep this process
 * alive, and exits when this process does, even after a crash. It does not inherit `TICKETING_*` environment variables.
 * A log level of `warn` or `error` is replaced by `info`, because this function reads the address from the log.
 *
 * ```js
 * const server = await startServer();
 * const broker = new TicketBroker({ addrs: server.address });
 * ```
 *
 * If `ticketing-server` is not installed, this falls back to `startInProcess`, or, if flags were given, rejects with an
 * `Error` that explains how to install it. Also rejects if the server fails to start.
 *
 * @param {string[]} flags Additional flags for `ticketing-server`.
 */
async function startServer(...flags) {
  const program = find();
  // Settings for production servers must not affect a test.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('TICKETING_')));
  // The address is logged at the info level. The log is discarded after that line, so a higher level has no use. The
  // variable overrides a config file.
  env.TICKETING_LOG_LEVEL = 'info';
  const isLogLevel = (/** @type {number} */ index) => flags[index - 1] === '--log-level' || `${flags[index]}`.startsWith('--log-level=');
  const args = flags.map((flag, index) => (isLogLevel(index) ? flag.replace(/\b(warn|error)$/, 'info') : flag));
  const child = spawn(program, ['--listen', '127.0.0.1:0', '--end-with-stdin', ...args], { env, stdio: ['pipe', 'ignore', 'pipe'], windowsHide: true });
  try {
    await once(child, 'spawn');
  } catch (error) {
    if (isMissing(error) && flags.length === 0) return startInProcess();
    throw new Error(spawnErrorMessage(program, error), { cause: error });
  }

  const watchdog = setTimeout(() => child.kill('SIGKILL'), STARTUP_TIMEOUT_MS);
  try {
    const address = await listening(child);
    child.unref();
    // In Bun, stdin is not a socket and does not keep the process alive.
    /** @type {import('node:net').Socket} */ (child.stdin).unref?.();
    return new Server(address, () => kill(child));
  } catch (error) {
    await kill(child);
    throw error;
  } finally {
    clearTimeout(watchdog);
  }
}

/**
 * Starts a lock server on a thread of this process, for unit tests. It needs no installation, and runs the same lock
 * code as `ticketing-server`. It has no flags and no admin pages.
 *
 * The server listens on an ephemeral loopback port, and does not keep this process alive.
 */
async function startInProcess() {
  const server = require('./lib/native.js').startLocalServer();
  running.add(server);
  return new Server(server.address, async () => {
    running.delete(server);
    server.stop();
  });
}

/**
 * Resolves to the server's address once it is listening.
 *
 * @param {import('node:child_process').ChildProcessByStdio<any, null, import('node:stream').Readable>} child
 */
async function listening({ stderr, spawnfile }) {
  const lines = [];
  for await (const line of createInterface({ input: stderr })) {
    // Matches both the text and the JSON format.
    const [, address] = line.match(/listening\W+client\W+([\d.:]+)/) ?? [];
    if (address !== undefined) {
      // The server tolerates a closed stderr, as it does a stalled reader.
      stderr.destroy();
      return address;
    }
    lines.push(line);
  }
  throw new Error(`${spawnfile} failed to start; stderr:\n${lines.join('\n') || '(empty)'}`);
}

/** @param {import('node:child_process').ChildProcess} child */
async function kill(child) {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const exited = once(child, 'exit');
  child.ref();
  child.kill('SIGKILL');
  await exited;
}

/** Locates the server binary: the environment variable first, then the package, then PATH. */
function find() {
  const program = process.env[SERVER_BIN_VAR];
  if (program) return program;
  try {
    return requireExternal('ticketing-server').find('ticketing-server');
  } catch (error) {
    if (/** @type {NodeJS.ErrnoException} */ (error).code !== 'MODULE_NOT_FOUND') throw error;
    return 'ticketing-server';
  }
}

/** Whether no server is installed. A configured path that does not exist is an error instead. */
function isMissing(/** @type {any} */ error) {
  return error.code === 'ENOENT' && !process.env[SERVER_BIN_VAR];
}

/** @type {(program: string, error: any) => string} */
function spawnErrorMessage(program, error) {
  if (!isMissing(error)) return `cannot run ${program}: ${error.message}`;
  return `ticketing-server not found: install the ticketing-server package, add the binary to PATH, or set ${SERVER_BIN_VAR} to its path`;
}

module.exports = { startInProcess, startServer };
