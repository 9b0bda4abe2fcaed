'use strict';

// Loads the optional peer dependencies. Bundlers tolerate a missing package only if `require` is directly inside `try`.

/** @returns {{ Inject(token: unknown): (target: object, property?: symbol, index?: number) => void }} */
function loadNest() {
  try {
    // @ts-ignore: not installed for the type check
    return require('@nestjs/common');
  } catch (cause) {
    throw loadError('@nestjs/common', cause);
  }
}

/** @returns {any} The schedule parser of `@nestjs/schedule`. */
function loadCron() {
  try {
    // @ts-ignore: not installed for the type check
    return require('cron');
  } catch (cause) {
    throw loadError('cron', cause);
  }
}

/** @type {(name: string, cause: any) => Error} */
function loadError(name, cause) {
  const remedy = cause.code === 'ERR_REQUIRE_ESM' ? 'use Node.js 20.19, 22.12 or newer' : `run \`npm install ${name}\``;
  return new Error(`ticketing/nestjs cannot load ${name}: ${remedy}`, { cause });
}

module.exports = { loadCron, loadNest };
