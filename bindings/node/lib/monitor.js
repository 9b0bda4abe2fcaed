'use strict';

/** @import { Core, Failure } from './native.js' */

const { errorOf } = require('./errors.js');

/** Converts the core's loss notification to an `AbortSignal`. It has no reference to its ticket. */
class Monitor {
  #core;
  #controller = new AbortController();
  #hasEnded = false;
  /** @type {number | undefined} The number of the call that waits for the loss, once it has started. */
  number;
  /** @type {((isLost: boolean) => void) | undefined} */
  onEnd;

  /** @param {Core} core */
  constructor(core, isLossOnly = false) {
    this.#core = core;
    this.isLossOnly = isLossOnly;
  }

  /** @type {AbortSignal} */
  get signal() {
    return this.#controller.signal;
  }

  /** Reports a loss that the event loop has not delivered yet. Returns whether the signal has aborted. */
  poll() {
    const loss = !this.#hasEnded && this.number !== undefined && this.#core.loss(this.number);
    if (loss) this.end(loss);
    return this.#hasEnded && this.signal.aborted;
  }

  /** @type {(loss?: Failure) => void} Reports a loss, or else a release. Only the first report counts. */
  end(loss) {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    // A ticket that the core no longer has is `closed` or `not_held`, and both are also loss reasons.
    if (loss) this.#controller.abort(errorOf({ reason: loss.code, ...loss }));
    this.onEnd?.(loss !== undefined);
  }
}

module.exports = { Monitor };
