'use strict';

// Finds the tickets that were collected before anybody gave them back.
//
// What a FinalizationRegistry watches outlives the collections of young objects, and costs more than the rest
// of an acquire. Most tickets are given back within a moment, so only those that last longer are watched.

/**
 * @import { Held } from './outcomes.js'
 *
 * @typedef {{ lose(keys: string | readonly string[], held: Held): void }} Keeper
 * @typedef {{ keeper: Keeper, keys: string | readonly string[], held: Held }} Remains
 */

// Not the global one, which tests with fake timers replace.
const { setTimeout } = require('node:timers');

// For so long a ticket may be kept from the collector.
const YOUNG_MS = 5;

// So many tickets wait for that timer at most.
const MOST_YOUNG = 4096;

// One for all brokers: one of a broker that is collected together with its tickets would never say so.
/** @type {FinalizationRegistry<Remains>} */
const registry = new FinalizationRegistry(({ keeper, keys, held }) => keeper.lose(keys, held));

/** Watches the tickets of one broker, and tells their keeper of each one that is collected. */
class Forgotten {
  #keeper;
  /**
   * Those that are not registered yet, by their numbers.
   *
   * @type {({ ticket: object, remains: Remains } | undefined)[]}
   */
  #young = [];
  /**
   * Where these may be: of a million numbers few are in use at a time.
   *
   * @type {number[]}
   */
  #numbers = [];

  /** @param {Keeper} keeper */
  constructor(keeper) {
    this.#keeper = keeper;
  }

  /** @type {(ticket: object, keys: string | readonly string[], held: Held) => void} */
  watch(ticket, keys, held) {
    this.#young[held.number] = { ticket, remains: { keeper: this.#keeper, keys, held } };
    const count = this.#numbers.push(held.number);
    if (count === 1) setTimeout(() => this.#register(), YOUNG_MS).unref();
    else if (count === MOST_YOUNG) this.#register();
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
      if (young) registry.register(young.ticket, young.remains, young.ticket);
    }
  }
}

module.exports = { Forgotten };
