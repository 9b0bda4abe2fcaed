'use strict';

/**
 * @import { Channel } from 'node:diagnostics_channel'
 * @import { Core, CoreEvent } from './native.js'
 *
 * @typedef {import('node:async_hooks').AsyncResource} CallerScope
 */

const { channels } = require('./channels.js');
const { AsyncResource, timers } = require('./host.js');

const { acquire, release, loss, connection, dropped, log } = channels;
// Read now, because tests with fake timers replace it.
const { setImmediate } = timers;

let nextClient = 1;
/** @type {WeakRef<Diagnostics> | undefined} Every client receives the log of the whole process, so one publishes it. */
let logPublisher;

const connectedClients = new FinalizationRegistry((client) => connection.publish({ client, connected: false }));

/** Publishes the events of one client. The core records them only while a channel has a subscriber. */
class Diagnostics {
  #core;
  #client = nextClient++;
  #hasEvents = false;
  #hasLogs = false;
  /** @type {Map<number | undefined, CallerScope>} The async context of each pending call. */
  #calls = new Map();
  /** @type {Map<string, CallerScope | undefined>} The async context that acquired each held lock. */
  #holds = new Map();
  /** @type {[Channel, object, CallerScope | undefined][]} Published in the next iteration of the event loop. */
  #batch = [];
  /** @type {Set<CallerScope | undefined>} The calls whose grant was recorded a moment before they complete. */
  #completing = new Set();

  /** @param {Core} core */
  constructor(core) {
    this.#core = core;
    this.#updateSubscriptions();
  }

  /** @type {(number: number) => void} Captures the caller's async context, before a call is submitted. */
  capture(number) {
    this.#updateSubscriptions();
    if (this.#hasEvents) this.#calls.set(number, new AsyncResource('TicketingCall'));
  }

  /** @type {(completed: Iterable<number>) => void} Reads the events, and forgets the contexts of the completed calls. */
  collect(completed) {
    if (this.#hasLogs) {
      const messages = this.#core.logs();
      if (!logPublisher?.deref()) logPublisher = new WeakRef(this);
      if (logPublisher.deref() === this) for (const message of messages) this.#enqueue(log, message);
    }
    if (this.#hasEvents) {
      for (const event of this.#core.events()) this.#convert(event);
      for (const number of completed) {
        this.#completing.delete(this.#calls.get(number));
        this.#calls.delete(number);
      }
    }
    // Deferred, so that a holder has started auto-renewal before a subscriber can block.
    if (this.#batch.length > 0) setImmediate(() => this.#flush());
  }

  /** Publishes the final events of a closed client. */
  close() {
    this.collect([]);
    if (connectedClients.unregister(this)) this.#enqueue(connection, { client: this.#client, connected: false });
    if (logPublisher?.deref() === this) logPublisher = undefined;
    this.#hasLogs = false;
    this.#completing.clear();
    this.#flush();
  }

  // A channel does not announce new subscribers.
  #updateSubscriptions() {
    if (log.hasSubscribers !== this.#hasLogs) {
      this.#core.subscribeToLogs((this.#hasLogs = log.hasSubscribers));
      if (logPublisher?.deref() === this) logPublisher = undefined;
    }
    const hasEvents = acquire.hasSubscribers || release.hasSubscribers || loss.hasSubscribers || connection.hasSubscribers;
    if (hasEvents === this.#hasEvents) return;
    this.#core.subscribe((this.#hasEvents = hasEvents));
    this.#calls.clear();
    this.#completing.clear();
    this.#holds.clear();
  }

  /** @param {CoreEvent} event */
  #convert({ kind, keys, token, mode, outcome, startTime, duration, call, count }) {
    const client = this.#client;
    if (kind === 'connection') {
      const connected = outcome === 'connected';
      connectedClients.unregister(this);
      if (connected) connectedClients.register(this, client, this);
      this.#enqueue(connection, { client, connected });
    } else if (kind === 'dropped') {
      // Their releases may be among the dropped events.
      this.#holds.clear();
      this.#enqueue(dropped, { client, count });
    } else if (kind === 'acquire' || kind === 'release' || kind === 'loss') {
      const hold = `${token} ${keys[0]}`;
      const scope = kind === 'acquire' ? this.#calls.get(call) : this.#holds.get(hold);
      if (outcome === 'acquired') this.#holds.set(hold, scope);
      if (outcome === 'acquired' && scope) this.#completing.add(scope);
      if (kind === 'release') this.#holds.delete(hold);
      this.#enqueue(channels[kind], { client, keys, mode, outcome, token: token ? String(token) : undefined, startTime, duration }, scope);
    }
  }

  /** @type {(channel: Channel, message: object, scope?: CallerScope) => void} */
  #enqueue(channel, message, scope) {
    this.#batch.push([channel, message, scope]);
  }

  #flush() {
    const early = this.#batch.findIndex(([, , scope]) => this.#completing.has(scope));
    for (const [channel, message, scope] of this.#batch.splice(0, early < 0 ? Infinity : early)) {
      if (scope) scope.runInAsyncScope(() => channel.publish(message));
      else channel.publish(message);
    }
  }
}

module.exports = { Diagnostics };
