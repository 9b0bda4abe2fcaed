'use strict';

// Detects tickets that are garbage-collected without being released.
//
// An object in a FinalizationRegistry survives young-generation collections, which costs more than the rest of an
// acquire. Most tickets are released quickly, so only longer-lived ones are registered.

/**
 * @import { Held } from './outcomes.js'
 *
 * @typedef {{ lose(keys: string | readonly string[], held: Held): void }} DropListener
 * @typedef {{ listener: DropListener, keys: string | readonly string[], held: Held }} DropRecord
 */

// Fake timers in tests replace the global `setTimeout`.
const { setTimeout } = require('node:timers');

// How long a ticket can be strongly referenced before it is registered.
const YOUNG_MS = 5;

// The maximum number of tickets that await registration.
const MAX_YOUNG = 4096;

// Shared by all clients: a per-client registry could be collected along with its tickets, and would never fire.
/** @type {FinalizationRegistry<DropRecord>} */
const registry = new FinalizationRegistry(({ listener, keys, held }) => listener.lose(keys, held));

/** Watches the tickets of one client, and notifies the listener when one is collected. */
class Forgotten {
  #listener;
  /**
   * Tickets that are not registered yet, indexed by call number.
   *
   * @type {({ ticket: object, record: DropRecord } | undefined)[]}
   */
  #young = [];
  /**
   * The indices of `#young` that may be occupied. The array can be large and sparse, so it is not scanned.
   *
   * @type {number[]}
   */
  #numbers = [];

  /** @param {DropListener} listener */
  constructor(listener) {
    this.#listener = listener;
  }

  /** @type {(ticket: object, keys: string | readonly string[], held: Held) => void} */
  watch(ticket, keys, held) {
    this.#young[held.number] = { ticket, record: { listener: this.#listener, keys, held } };
    const count = this.#numbers.push(held.number);
    if (count === 1) setTimeout(() => this.#register(), YOUNG_MS).unref();
    else if (count === MAX_YOUNG) this.#register();
  }

  /** @type {(ticket: object, held: Held) => void} */
  unwatch(ticket, { number }) {
    if (this.#young[number] === undefined) registry.unregister(ticket);
    else this.#young[number] = undefined;
  }

  #register() {
    for (const number of this.#numbers.splice(0)) {
      const young = this.#young[number];
      this.#young[number] = undefined;
      if (young) registry.register(young.ticket, young.record, young.ticket);
    }
  }
}

module.exports = { Forgotten };
