'use strict';

// Loads the optional peer dependencies. Bundlers tolerate a missing package only if `require` is directly inside `try`.

const { filename, requireExternal } = require('../host.js');

/**
 * @typedef {(target: object, property?: symbol, index?: number) => void} Decorator
 * @returns {{ Inject(token: unknown): Decorator, Optional(): Decorator, StreamableFile: any }}
 */
function loadNest() {
  try {
    // @ts-ignore: not installed for the type check
    return require('@nestjs/common');
  } catch {
    return loadFromApplication('@nestjs/common');
  }
}

/** @returns {any} `undefined` if this package cannot resolve it. */
function loadNestCore() {
  try {
    // @ts-ignore: not installed for the type check
    return require('@nestjs/core');
  } catch {
    return loadIfInstalled('@nestjs/core');
  }
}

/** @returns {any} The schedule parser of `@nestjs/schedule`. */
function loadCron() {
  try {
    // @ts-ignore: not installed for the type check
    return require('cron');
  } catch {
    return loadFromApplication('cron');
  }
}

/** @returns {any} `undefined` if the application has no schedules. */
function loadSchedule() {
  try {
    // @ts-ignore: not installed for the type check
    return require('@nestjs/schedule');
  } catch {
    return loadIfInstalled('@nestjs/schedule');
  }
}

/** @returns {{ DelayedError: new () => Error }} */
function loadBullMq() {
  try {
    // @ts-ignore: not installed for the type check
    return require('bullmq');
  } catch {
    return loadFromApplication('bullmq');
  }
}

/** @type {(name: string) => any} */
function loadIfInstalled(name) {
  try {
    return loadFromApplication(name);
  } catch {
    return undefined;
  }
}

/** @type {(name: string) => any} If this package is a symbolic link, `require` does not search the application's packages. */
function loadFromApplication(name) {
  try {
    return requireExternal(requireExternal.resolve(name, { paths: [filename, ...process.argv.slice(1, 2)] }));
  } catch (cause) {
    throw new Error(`ticketing/nestjs cannot load ${name}: run \`npm install ${name}\``, { cause });
  }
}

module.exports = { loadBullMq, loadCron, loadNest, loadNestCore, loadSchedule };
