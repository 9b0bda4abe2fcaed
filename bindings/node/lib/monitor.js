'use strict';

/** @import { Failure } from './native.js' */

const { errorOf } = require('./errors.js');

// Read now, so that a polyfill cannot replace it with one whose signals have another prototype.
const { AbortController } = globalThis;
const plainSignal = Object.getPrototypeOf(new AbortController().signal);

/** @type {WeakMap<AbortSignal, Monitor>} Each signal has its own hidden class, which makes a new property much slower. */
const monitors = new WeakMap();

// The prototype of a signal whose checks query the core, so that they are correct while the event loop is blocked and
// right after a pause. It is not a subclass, because some libraries compare the name of a signal's constructor.
const pollingSignal = Object.create(plainSignal, {
  aborted: { get: polling((signal) => Reflect.get(plainSignal, 'aborted', signal)), enumerable: true, configurable: true },
  reason: { get: polling((signal) => Reflect.get(plainSignal, 'reason', signal)), configurable: true },
  throwIfAborted: { value: polling((signal) => plainSignal.throwIfAborted.call(signal)), writable: true, configurable: true },
});

/** @type {(check: (signal: AbortSignal) => unknown) => (this: any) => unknown} */
function polling(check) {
  return function () {
    monitors.get(this)?.poll();
    return check(this);
  };
}

/** Converts the core's loss notification to an `AbortSignal`. It has no reference to its ticket. */
class Monitor {
  #query;
  #controller = new AbortController();
  #hasEnded = false;
  #isLost = false;
  /** @type {((isLost: boolean) => void) | undefined} */
  onEnd;

  /** @param {() => Failure | null} query Returns the signal of the core. */
  constructor(query) {
    this.#query = query;
    /** @type {AbortSignal} */
    this.signal = Object.setPrototypeOf(this.#controller.signal, pollingSignal);
    monitors.set(this.signal, this);
  }

  /** Reports a loss that the event loop has not delivered yet. Returns whether the signal has aborted. */
  poll() {
    const loss = !this.#hasEnded && this.#query();
    if (loss) this.end(loss);
    return this.#isLost;
  }

  /** @type {(loss?: Failure) => void} Reports a loss, or else a release. Only the first report counts. */
  end(loss) {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#isLost = loss !== undefined;
    // A signal that the program retains must not keep the client alive.
    monitors.delete(this.signal);
    // A ticket that the core no longer has is `closed` or `not_held`, and both are also loss reasons.
    const reason = loss && errorOf({ reason: loss.code, ...loss });
    // Until its stack is read, an error references the objects in its frames, so the signal would keep its ticket alive.
    void reason?.stack;
    if (reason) this.#controller.abort(reason);
    this.onEnd?.(this.#isLost);
  }
}

module.exports = { Monitor };
