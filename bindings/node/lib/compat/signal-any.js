'use strict';

// `AbortSignal.any` asserts that no source of an unaborted derived signal has aborted. A ticket's signal can abort during
// that check, because it reads the clock, and its getter cannot identify the caller. A composite signal would hide the
// source, but Node.js 20 never collects one that has a listener.
//
// `AbortSignal.any` is therefore wrapped while any ticket's signal can still abort. The wrapper only replaces that failure
// with an aborted signal. It is removed afterwards, because it would retain this module in a test runner that reloads it.

const { AbortSignal } = globalThis;

let liveSignals = 0;
/** @type {{ original: Function, wrapper: Function } | undefined} */
let installed;
/** @type {Error | undefined} */
let latestLoss;

/** @type {(original: Function) => Function} */
function wrap(original) {
  /** @type {(this: unknown, signals: unknown) => AbortSignal} */
  return function any(signals) {
    latestLoss = undefined;
    try {
      return original.call(this, signals);
    } catch (error) {
      if (latestLoss === undefined) throw error;
      return AbortSignal.abort(latestLoss);
    }
  };
}

/** Records the creation of a signal that reads the clock. */
function signalCreated() {
  liveSignals += 1;
  if (installed || typeof AbortSignal.any !== 'function') return;
  installed = { original: AbortSignal.any, wrapper: wrap(AbortSignal.any) };
  // Unlike an assignment, this does not throw if the class is frozen.
  Reflect.set(AbortSignal, 'any', installed.wrapper);
}

/** @type {(loss?: Error) => void} Records that such a signal has aborted with `loss`, or never will. */
function signalEnded(loss) {
  latestLoss = loss;
  liveSignals -= 1;
  // If another library has wrapped the wrapper, it stays installed.
  if (liveSignals > 0 || !installed || AbortSignal.any !== installed.wrapper) return;
  Reflect.set(AbortSignal, 'any', installed.original);
  installed = undefined;
}

module.exports = { signalCreated, signalEnded };
