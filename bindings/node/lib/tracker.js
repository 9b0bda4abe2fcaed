'use strict';

// Defers the costly setup of a ticket until it has lived for a few milliseconds, because most tickets are released
// before that. An object in a FinalizationRegistry survives young-generation collections, which costs more than the
// rest of an acquire, and a loss notification is a task on the client thread.

/**
 * @import { Handle } from './handle.js'
 *
 * @typedef {{ promoted(handle: Handle): void, collected(handle: Handle): void }} TicketListener
 */

// Fake timers in tests replace the global `setTimeout`.
const { setTimeout } = require('./host.js').timers;

// How long a ticket can stay young.
const YOUNG_MS = 5;

// The maximum number of tickets that await promotion.
const MAX_YOUNG = 4096;

// Shared by all clients: a per-client registry could be collected along with its tickets, and would never fire.
/** @type {FinalizationRegistry<{ listener: TicketListener, handle: Handle }>} */
const registry = new FinalizationRegistry(({ listener, handle }) => listener.collected(handle));

/** Tracks the tickets of one client, and notifies the listener when one is promoted or garbage-collected. */
class Tracker {
  #listener;
  /** @type {({ ticket: object, handle: Handle } | undefined)[]} The young tickets, indexed by call number. */
  #young = [];
  /** @type {number[]} The indices of `#young` that may be occupied. That array can be large and sparse. */
  #numbers = [];

  /** @param {TicketListener} listener */
  constructor(listener) {
    this.#listener = listener;
  }

  /** @type {(ticket: object, handle: Handle) => void} */
  add(ticket, handle) {
    this.#young[handle.number] = { ticket, handle };
    const count = this.#numbers.push(handle.number);
    if (count === 1) setTimeout(() => this.promoteAll(), YOUNG_MS).unref();
    else if (count === MAX_YOUNG) this.promoteAll();
  }

  /** @param {Handle} handle */
  isYoung({ number }) {
    return this.#young[number] !== undefined;
  }

  /** @param {Handle} handle */
  remove(handle) {
    if (this.isYoung(handle)) this.#young[handle.number] = undefined;
    else registry.unregister(handle);
  }

  promoteAll() {
    for (const number of this.#numbers.splice(0)) {
      const young = this.#young[number];
      if (young === undefined) continue;
      this.#young[number] = undefined;
      registry.register(young.ticket, { listener: this.#listener, handle: young.handle }, young.handle);
      this.#listener.promoted(young.handle);
    }
  }
}

module.exports = { Tracker };
