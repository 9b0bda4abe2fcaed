// Shared test helpers: real servers, child processes and polling.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { cp, mkdir, mkdtemp, rm, symlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { TicketBroker } from '../index.mjs';

/** Generous, because the machine may be under load. */
const TIMEOUT_MS = 60_000;

export const packageRoot = fileURLToPath(new URL('..', import.meta.url));
export const repository = path.join(packageRoot, '..', '..');

/** Finds the TypeScript compiler, in any parent's `node_modules`. `.bin/tsc` could be that of the declaration generator. */
export const tsc = () => fileURLToPath(new URL('bin/tsc', import.meta.resolve('typescript/package.json')));

/** Cargo's output directory. */
export const built = process.env.TICKETING_BUILT ?? path.join(repository, 'target', 'debug');

export function binary(name) {
  return path.join(built, process.platform === 'win32' ? `${name}.exe` : name);
}

/** Polls until `condition` returns a truthy value, and returns that value. */
export async function until(what, condition) {
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    const seen = await condition();
    if (seen) return seen;
    assert.ok(performance.now() < deadline, `timed out waiting for: ${what}`);
    await sleep(10);
  }
}

/** A child process that is killed when the test finishes. `line` waits for a line of its output. */
export class Process {
  constructor(t, command, args, options = {}) {
    this.child = spawn(command, args, { stdio: ['ignore', 'pipe', 'pipe'], ...options });
    this.lines = [];
    for (const stream of [this.child.stdout, this.child.stderr]) {
      createInterface({ input: stream }).on('line', (line) => this.lines.push(line));
    }
    this.ended = new Promise((resolve, reject) => {
      this.child.on('error', reject);
      this.child.on('close', (code, signal) => resolve({ code, signal, text: this.lines.join('\n') }));
    });
    t.after(() => this.stop());
  }

  async line(pattern) {
    return until(`${pattern} from ${this.child.spawnfile}:\n${this.lines.join('\n')}`, () => {
      const match = this.lines.map((line) => line.match(pattern)).find((match) => match);
      assert.ok(match || this.child.exitCode === null, `the process exited:\n${this.lines.join('\n')}`);
      return match;
    });
  }

  async stop(signal = 'SIGKILL') {
    if (this.child.exitCode === null && this.child.signalCode === null) this.child.kill(signal);
    return this.ended;
  }
}

/** Starts a standalone server. Returns its process, with the address in `addr`. */
export async function startServer(t, ...args) {
  const server = new Process(t, binary('ticketing-server'), ['--in-memory', '--listen', '127.0.0.1:0', ...args]);
  const [, addr] = await server.line(/listening.*?(127\.0\.0\.1:\d+)/);
  return Object.assign(server, { addr });
}

/** Starts a three-node cluster. Returns the addresses and process IDs of its nodes. */
export async function startCluster(t) {
  const cluster = new Process(t, binary('ticketing-server'), ['dev', '--json']);
  const [line] = await cluster.line(/^\{.*/);
  const nodes = JSON.parse(line).nodes.map(({ client, pid }) => ({ addr: client, pid }));
  // The `dev` command stops its nodes on SIGTERM, but not on SIGKILL.
  t.after(() => cluster.stop('SIGTERM'));
  return { nodes, addrs: nodes.map((node) => node.addr) };
}

/** Creates a client that is closed when the test finishes. */
export function connect(t, addrs, options) {
  const broker = new TicketBroker({ addrs, ...options });
  t.after(() => broker.close());
  return broker;
}

/** Starts a server and returns a connected client. */
export async function start(t, options) {
  const server = await startServer(t);
  const broker = connect(t, server.addr, options);
  await broker.waitReady(60);
  return Object.assign(broker, { server });
}

/** Returns an array that collects subsequent process warnings. */
export function warnings(t) {
  const emitted = [];
  const listener = (warning) => emitted.push(warning);
  process.on('warning', listener);
  t.after(() => process.off('warning', listener));
  return emitted;
}

/** Creates a temporary directory that is removed when the test finishes. */
export async function temporary(t) {
  const directory = await mkdtemp(path.join(tmpdir(), 'ticketing-node-'));
  t.after(() => rm(directory, { recursive: true }));
  return directory;
}

/** Creates a project directory in which the package is installed as a symlink. */
export async function project(t) {
  const directory = await temporary(t);
  await mkdir(path.join(directory, 'node_modules'));
  await symlink(packageRoot, path.join(directory, 'node_modules', 'ticketing'));
  await symlink(path.join(packageRoot, 'node_modules', '@types'), path.join(directory, 'node_modules', '@types'));
  return directory;
}

/** Runs JavaScript source in a child process until it exits. */
export async function run(t, source, { args = [], env = {}, type = 'module' } = {}) {
  const options = { cwd: packageRoot, env: { ...process.env, ...env } };
  const program = new Process(t, process.execPath, [...args, `--input-type=${type}`, '--eval', source], options);
  const stuck = sleep(TIMEOUT_MS, undefined, { ref: false }).then(() => program.stop());
  return Promise.race([program.ended, stuck]);
}

/** Starts a server, and runs `source` in a child process in which `broker` is a client of that server. */
export async function program(t, source, options) {
  const { addr } = await startServer(t);
  const head = `
    import { TicketBroker } from './index.mjs';
    const broker = new TicketBroker({ addrs: ${JSON.stringify(addr)} });
  `;
  return { addr, ended: run(t, head + source, options) };
}

/** Copies the modules of examples/testing/node to `directory`, and runs them with `node --test`. */
export async function testExample(directory, env) {
  await cp(path.join(repository, 'examples/testing/node'), directory, { recursive: true });
  // With NODE_TEST_CONTEXT set, the child would report to the parent test runner instead of printing TAP.
  const { NODE_TEST_CONTEXT, ...outside } = { ...process.env, ...env };
  const output = execFileSync(process.execPath, ['--test', '--test-reporter=tap'], { cwd: directory, encoding: 'utf8', env: outside });
  assert.match(output, /^# pass 3$/m);
}

/** Blocks the event loop without using CPU time, which concurrent tests need. */
export function busy(secs) {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, secs * 1000);
}

/** Expects the promise to reject, and returns the error. */
export async function failure(promise) {
  return promise.then(
    (value) => assert.fail(`expected a rejection, got ${value}`),
    (error) => error,
  );
}

/** Expects every promise to reject, and returns the errors. */
export async function failures(promises) {
  return Promise.all(promises.map(failure));
}
