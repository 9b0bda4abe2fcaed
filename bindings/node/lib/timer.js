'use strict';

const { timers } = require('./host.js');

// A longer timer would fire immediately.
const MAX_TIMER_MS = 2 ** 31 - 1;

/** @type {(secs: number, callback: () => void) => () => void} Returns a function that cancels the timer. */
function startTimer(secs, callback) {
  const timer = timers.setTimeout(callback, Math.min(secs * 1000, MAX_TIMER_MS));
  return () => timers.clearTimeout(timer);
}

module.exports = { startTimer };
