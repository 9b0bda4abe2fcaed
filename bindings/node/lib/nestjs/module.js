'use strict';

/**
 * Options for `TicketingModule.forRootAsync`.
 *
 * @typedef {object} TicketingAsyncOptions
 * @property {(...dependencies: any[]) => BrokerOptions | Promise<BrokerOptions>} useFactory Returns the client options.
 * @property {any[] | undefined} [inject] The providers to pass to `useFactory`.
 * @property {any[] | undefined} [imports] The modules that export those providers.
 */

/**
 * A `DynamicModule` of NestJS.
 *
 * @typedef {{ module: any, global: boolean, imports: any[], providers: any[], exports: any[] }} TicketingDynamicModule
 */

/** @import { BrokerOptions } from '../input.js' */

const { TicketBroker } = require('../broker.js');
const { TicketClosed } = require('../errors.js');
const input = require('../input.js');
const { warn } = require('../warnings.js');
const { Drain, drains } = require('./drain.js');
const { loadNest, loadNestCore } = require('./peers.js');

const { Inject, Optional } = loadNest();

/** @type {WeakMap<TicketBroker, Set<object>>} The modules below that have not shut down yet, for each client. */
const openModules = new WeakMap();

/** @type {(broker: TicketBroker, module: object) => void} */
function addModule(broker, module) {
  openModules.set(broker, (openModules.get(broker) ?? new Set()).add(module));
}

/** @type {(broker: TicketBroker, module: object) => Promise<void> | undefined} The last module closes the client. */
function removeModule(broker, module) {
  const modules = openModules.get(broker);
  modules?.delete(module);
  return modules?.size ? undefined : broker.close();
}

/**
 * This module and `CloseModule` are at the two ends of the shutdown order, which NestJS reversed in version 11. The
 * first starts the drain before any other hook waits for a locked method, and the last closes the client.
 */
class DrainModule {
  #broker;

  /** @param {TicketBroker} broker */
  constructor(broker) {
    this.#broker = broker;
    addModule(broker, this);
  }

  onModuleDestroy() {
    drains.get(this.#broker)?.start();
  }

  onApplicationShutdown() {
    return removeModule(this.#broker, this);
  }
}

/** Closes the client. This module is not global, because NestJS 12.8 overwrites the `hooksPriority` of global modules. */
class CloseModule extends DrainModule {}

/** A global module that provides one `TicketBroker`, and closes it after every other module has shut down. */
class TicketingModule {
  #broker;

  /**
   * @internal
   * @param {TicketBroker} broker
   * @param {Map<string, { metatype: unknown }>} [modules] The `ModulesContainer`.
   */
  constructor(broker, modules) {
    this.#broker = broker;
    addModule(broker, this);
    if (!modules) warn('TICKETING_CLIENT', 'TicketingModule cannot load @nestjs/core to order its shutdown; import it before all other modules');
    // By default, the import order decides whether the client closes under a BullMQ worker or another consumer that is
    // still running, and there is no documented way to change that. NestJS sorts the hooks by the two properties below.
    // If they disappear or become read-only, `Reflect.set` has no effect and the import order applies.
    const ranks = new Map().set(DrainModule, -Infinity).set(CloseModule, Infinity).set(TicketingModule, Infinity);
    for (const module of modules?.values() ?? []) {
      if (!ranks.has(module.metatype)) continue;
      for (const property of ['hooksPriority', 'distance']) Reflect.set(module, property, ranks.get(module.metatype));
    }
  }

  /**
   * Configures the client. Invalid options fail the application's startup; an unavailable server does not. If the servers
   * reject the client, or none is reachable within 10 s, the module emits a `TicketWarning`.
   *
   * The shutdown of NestJS waits without a limit for requests, BullMQ jobs and schedules with `waitForCompletion`, so their
   * `Locked` methods run to completion. An explicit `drainTimeout` bounds that wait:
   *
   * 1. After 5 s, or half of `drainTimeout` if that is less, the signal of the call aborts. Its lock stays held.
   * 2. After `drainTimeout`, the call rejects with `TicketClosed`, which says whether the method started. A running method
   *    loses its lock. A BullMQ job that has not started is delayed instead.
   *
   * For a call that starts during the shutdown, both times count from its own start. BullMQ's wait for an unresponsive Redis
   * can still block the shutdown indefinitely.
   *
   * @param {BrokerOptions} options
   */
  static forRoot(options) {
    return TicketingModule.forRootAsync({ useFactory: () => options });
  }

  /**
   * Like `forRoot`, with options that depend on other providers.
   *
   * @param {TicketingAsyncOptions} options
   * @returns {TicketingDynamicModule}
   */
  static forRootAsync(options) {
    input.options('forRootAsync options', options, ['useFactory', 'inject', 'imports']);
    const { useFactory, inject = [], imports = [] } = options;
    if (typeof useFactory !== 'function') throw input.typeError('useFactory', 'a function', useFactory);
    const create = async (/** @type {unknown[]} */ ...dependencies) => {
      const brokerOptions = await useFactory(...dependencies);
      const broker = new TicketBroker(brokerOptions);
      drains.set(broker, new Drain(input.optionalSeconds('drainTimeout', brokerOptions.drainTimeout)));
      return broker;
    };
    const providers = [{ provide: TicketBroker, useFactory: create, inject }];
    const modules = [...imports, DrainModule, CloseModule];
    return { module: TicketingModule, global: true, imports: modules, providers, exports: [TicketBroker] };
  }

  /**
   * Reports a wrong address or secret now, instead of at the first firing. The startup does not wait for the result.
   *
   * @internal
   */
  onModuleInit() {
    this.#broker.waitReady().catch((error) => {
      if (!(error instanceof TicketClosed)) warn('TICKETING_CLIENT', `TicketingModule cannot connect: ${error.message}`, error);
    });
  }

  /** @internal */
  onModuleDestroy() {
    drains.get(this.#broker)?.start();
  }

  /**
   * During the earlier hooks, schedules still fire and requests are still served.
   *
   * @internal
   */
  onApplicationShutdown() {
    return removeModule(this.#broker, this);
  }
}

Inject(TicketBroker)(DrainModule, undefined, 0);
Inject(TicketBroker)(TicketingModule, undefined, 0);
Inject(loadNestCore()?.ModulesContainer ?? 'ModulesContainer')(TicketingModule, undefined, 1);
Optional()(TicketingModule, undefined, 1);

module.exports = { TicketingModule };
