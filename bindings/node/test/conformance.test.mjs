// Runs the conformance scenarios. `CONFORMANCE_ONLY=text` runs only the cases whose name contains that text.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { EventEmitter, on, once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';

import { TicketBroker, TicketError, Tickets, keyFor } from '../index.mjs';
import { binary, built, repository } from './support.mjs';

const SERVER = binary('ticketing-scripted-server');
const SCENARIOS = path.join(repository, 'tests', 'sdk', 'conformance', 'scenarios');

/** The number of concurrent cases. Cases spend most of their time waiting. */
const CONCURRENCY = Number(process.env.CONFORMANCE_CONCURRENCY ?? 32);

/** Rejects the entry of a block that `tryHold` skipped. */
const SKIPPED = Symbol('skipped');

/** The error of a block that a scenario makes fail. */
const BLOCK_ERROR = new Error('the block has failed');

/** The log messages of all clients in the process. */
const log = [];
process.on('warning', ({ code, message }) => code === 'TICKETING_CLIENT' && log.push(message));

/** The objects created by the calls of one case. */
class Session {
  logStart = log.length;
  brokers = new Map();
  acquires = new Map();
  tickets = new Map();
  kept = new Map();
  errors = new Map();
  watches = new Map();
  electors = new Map();
  /** For each running block, a function that ends it and returns its outcome. */
  blocks = new Map();
  /** For each block, a promise that resolves when it has ended. */
  ended = new Map();

  /** Executes one scripted call and returns its outcome. */
  async call(call) {
    switch (call.call) {
      case 'broker':
        this.brokers.set(call.broker, new TicketBroker(options(call)));
        return { kind: 'done' };
      case 'acquire':
      case 'try_acquire':
      case 'acquire_all':
      case 'campaign':
        return this.acquire(call);
      case 'elector':
        return this.startElector(call);
      case 'term': {
        const [ticket, finish, ended] = (await this.electors.get(call.of).terms.next()).value;
        this.blocks.set(call.id, finish);
        this.ended.set(call.id, ended);
        return this.storeTicket(call, ticket);
      }
      case 'stop':
        await this.electors.get(call.of).elector.stop();
        return { kind: 'done' };
      case 'cancel':
        this.acquires.get(call.of)?.cancel();
        return { kind: 'done' };
      case 'place':
        return { kind: 'place', ...(await this.acquires.get(call.of).place()) };
      case 'set_limit':
        return { kind: 'place', ...(await this.acquires.get(call.of).setLimit(call.limit)) };
      case 'status': {
        const { leader, holders, waiters } = await this.brokers.get(call.broker).status(call.key);
        return { kind: 'status', holders, waiters, ...leader?.toJSON() };
      }
      case 'leader':
        return { kind: 'leader', ...(await this.brokers.get(call.broker).leader(call.key))?.toJSON() };
      case 'watch': {
        const controller = new AbortController();
        const leaders = this.brokers.get(call.broker).watch(call.key, { signal: controller.signal });
        this.watches.set(call.id, { leaders, cancel: () => controller.abort() });
        return { kind: 'done' };
      }
      case 'next': {
        const watch = this.watches.get(call.of);
        this.acquires.set(call.id, watch);
        return { kind: 'leader', ...(await watch.leaders.next()).value?.toJSON() };
      }
      case 'release':
        await this.tickets.get(call.of).release();
        return { kind: 'released' };
      case 'release_token':
        if (call.key_hex !== undefined) return { kind: 'inexpressible' };
        await this.brokers.get(call.broker).release(call.key, BigInt(call.token));
        return { kind: 'released' };
      case 'drop':
        try {
          this.tickets.get(call.of)?.[Symbol.dispose]();
        } catch (error) {
          if (!(error instanceof TicketError)) throw error;
        }
        return { kind: 'done' };
      case 'detach':
        return { kind: 'done', json: JSON.stringify(this.tickets.get(call.of).detach()) };
      case 'adopt':
        return this.storeTicket(call, await this.brokers.get(call.broker).adopt(call.grant, seconds(call.lease)));
      case 'key_for':
        return { kind: 'key', key: keyFor(call.name) };
      case 'exit':
        return (await this.blocks.get(call.of)()) ?? { kind: 'released' };
      case 'fail':
        return (await this.blocks.get(call.of)(Promise.reject(BLOCK_ERROR))) ?? { kind: 'released' };
      case 'logged':
        while (!log.slice(this.logStart).some((message) => message.includes(call.text))) await once(process, 'warning');
        return { kind: 'done' };
      case 'remaining':
        return { kind: 'remaining', remaining_ms: this.tickets.get(call.of).remaining() * 1000 };
      case 'renew':
        await this.tickets.get(call.of).renew(seconds(call.lease));
        return { kind: 'renewed' };
      case 'keep':
        this.kept.set(call.of, this.tickets.get(call.of).keep(seconds(call.up_to)));
        return { kind: 'done' };
      case 'lost':
        return this.lost(call.of, call.loss_only);
      case 'verify': {
        const ticket = await this.errors.get(call.of).verify(Number(call.timeout));
        return ticket ? this.storeTicket(call, ticket) : { kind: 'not_acquired' };
      }
      case 'wait_ready':
        await this.brokers.get(call.broker).waitReady(Number(call.timeout));
        return { kind: 'ready' };
      case 'connections':
        return { kind: 'connections', connections: this.brokers.get(call.broker).connections().map(connectionFields) };
      case 'close':
        await this.brokers.get(call.broker).close();
        return { kind: 'done' };
      default:
        throw new Error(`unknown call: ${call.call}`);
    }
  }

  async acquire(call) {
    // A JavaScript string cannot hold invalid UTF-8.
    if (call.key_hex !== undefined) return { kind: 'inexpressible' };
    const broker = this.brokers.get(call.broker);
    const [wait, lease, minRemaining, holdAtLeast] = [call.wait, call.lease, call.min_remaining, call.hold_at_least].map(seconds);
    const { limit, shared, resolve } = call;
    const options = { wait, lease, minRemaining, holdAtLeast, limit, shared, resolve, deadline: seconds(call.deadline) };
    const start = {
      acquire: () => broker.acquire(call.key, options),
      try_acquire: () => broker.tryAcquire(call.key, { lease, holdAtLeast, limit, shared }),
      acquire_all: () => broker.acquireAll(call.keys, options),
    };
    const acquire = call.block ? this.enter(broker, call, options) : start[call.call]();
    this.acquires.set(call.id, acquire);
    try {
      return this.storeTicket(call, await acquire);
    } catch (error) {
      if (error === SKIPPED) return { kind: 'skipped' };
      this.errors.set(call.id, error);
      throw error;
    }
  }

  /** Starts a block that runs until `exit`, and returns a cancellable promise of its ticket. */
  enter(broker, call, options) {
    const controller = new AbortController();
    const entered = new Promise((resolve, reject) => {
      const section = (ticket) =>
        new Promise((finish) => {
          this.blocks.set(call.id, (result) => {
            finish(result);
            return block;
          });
          resolve(ticket);
        });
      const block = startBlock(broker, call, { ...options, signal: controller.signal }, section);
      block.catch(reject);
      this.ended.set(call.id, block.catch(() => {}));
    });
    return Object.assign(entered, { cancel: () => controller.abort() });
  }

  /** Starts an elector whose function runs until `exit`. */
  startElector(call) {
    const events = new EventEmitter();
    const elector = this.brokers.get(call.broker).elector(call.key, call.value, { lease: seconds(call.lease) }, (ticket) => {
      const exit = `exit ${ticket.token}`;
      const ended = once(events, exit);
      events.emit('term', ticket, () => events.emit(exit) && { kind: 'done' }, ended);
      return ended;
    });
    this.electors.set(call.id, { elector: elector.start(), terms: on(events, 'term') });
    return { kind: 'done' };
  }

  async lost(id, isLossOnly) {
    const [ticket, kept] = [this.tickets.get(id), isLossOnly ? undefined : this.kept.get(id)];
    const signal = isLossOnly ? ticket.lossSignal : (kept ?? ticket).signal;
    if (!signal.aborted) await (kept?.lost() ?? Promise.race([once(signal, 'abort'), this.ended.get(id)]));
    return signal.aborted ? { kind: 'lost', reason: signal.reason.reason } : { kind: 'ended' };
  }

  storeTicket(call, ticket) {
    this.tickets.set(call.id, ticket);
    const { token, owner, domain, generation, slot } = ticket;
    const remaining_ms = ticket.remaining() * 1000;
    if (ticket instanceof Tickets) {
      const tokens = [...ticket.tokens].map(([key, one]) => [key, String(one)]);
      return { kind: 'tickets', tokens, domain, remaining_ms };
    }
    return { kind: 'ticket', token: String(token), owner: String(owner), generation: String(generation), slot, domain, remaining_ms };
  }

  async close() {
    for (const exit of this.blocks.values()) exit();
    await Promise.all([...this.brokers.values()].map((broker) => broker.close()));
  }
}

async function startBlock(broker, call, { resolve, ...options }, section) {
  const { wait, lease, deadline, signal } = options;
  if (call.call === 'campaign') return broker.campaign(call.key, call.value, { wait, lease, deadline, signal }, section);
  const keys = call.keys ?? call.key;
  if (!call.hold) {
    // What `await using` does.
    const ticket = await broker[call.keys ? 'acquireAll' : 'acquire'](keys, { ...options, resolve });
    const dispose = ticket[Symbol.asyncDispose];
    return section(ticket).then(() => dispose.call(ticket));
  }
  const holdOptions = { ...options, keep: seconds(call.keep) };
  if (call.unscoped) {
    const ticket = await broker.hold(keys, holdOptions);
    return section(ticket).then(() => ticket.release());
  }
  const result = await broker[call.try ? 'tryHold' : 'hold'](keys, holdOptions, section);
  if (result?.skipped) throw SKIPPED;
}

function options({ addresses, secret, tls, expect_domain, max_pending, only_configured, client_name, drain_timeout }) {
  return {
    addrs: addresses,
    secret,
    tls: tls && {
      caFile: tls.ca_file,
      caPem: tls.ca_pem,
      certFile: tls.cert_file,
      keyFile: tls.key_file,
      serverName: tls.server_name,
      dangerouslyAcceptAnyCertificate: tls.verify === false,
    },
    expectDomain: expect_domain,
    maxPending: max_pending,
    onlyConfigured: only_configured,
    clientName: client_name,
    drainTimeout: seconds(drain_timeout),
  };
}

function seconds(text) {
  if (text === undefined) return undefined;
  return text === 'inf' ? Infinity : Number(text);
}

function connectionFields({ address, open, extension, leads, node, lastError }) {
  return { address, open, extension, leads, node: node?.toString() ?? null, last_error: lastError };
}

function errorOutcome(error) {
  if (error === BLOCK_ERROR) return { kind: 'block_error' };
  if (error.name === 'AbortError') return { kind: 'cancelled' };
  if (!(error instanceof TicketError)) throw error;
  const { code, message, owner, token, transient, reason } = error;
  const others = error.others.length > 0 ? error.others.map((other) => String(other.token)) : undefined;
  return { kind: code, message, owner: owner?.toString(), token: token?.toString(), others, transient, reason };
}

/** Runs one case and returns its verdict. */
async function play(name) {
  const server = spawn(SERVER, ['play', SCENARIOS, name], { stdio: ['pipe', 'pipe', 'inherit'] });
  // The server stops reading after it sends the verdict.
  server.stdin.on('error', () => {});
  const session = new Session();
  let verdict = { end: 'failed', why: 'the scripted server exited without a verdict' };
  for await (const line of createInterface({ input: server.stdout })) {
    const call = JSON.parse(line);
    if (call.end !== undefined) {
      verdict = call;
      break;
    }
    const start = performance.now();
    session
      .call(call)
      .catch(errorOutcome)
      .then((outcome) => {
        const reply = { id: call.id, elapsed_ms: performance.now() - start, ...outcome };
        server.stdin.write(`${JSON.stringify(reply)}\n`);
      });
  }
  await session.close();
  server.kill();
  return verdict;
}

test('all conformance scenarios pass', { timeout: 900_000 }, async (t) => {
  const only = process.env.CONFORMANCE_ONLY ?? '';
  const list = execFileSync(SERVER, ['list', SCENARIOS], { encoding: 'utf8' });
  const cases = list.split('\n').filter((name) => name !== '' && name.includes(only));
  const results = new Map();
  const queue = cases.values();
  const player = async () => {
    for (const name of queue) results.set(name, await play(name));
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, player));

  const directory = path.join(built, '..', 'conformance');
  mkdirSync(directory, { recursive: true });
  const file = path.join(directory, 'node.jsonl');
  const lines = cases.map((name) => ({ case: name, end: results.get(name).end, why: results.get(name).why }));
  writeFileSync(file, lines.map((line) => `${JSON.stringify(line)}\n`).join(''));
  console.log(execFileSync(SERVER, ['report', file], { encoding: 'utf8' }));

  const failed = cases.filter((name) => results.get(name).end === 'failed');
  for (const name of failed) {
    const { why, record = [] } = results.get(name);
    // As a subtest, the case is named in a summary of failed tests.
    await t.test(name, () => assert.fail([why, ...record].join('\n')));
  }
});
