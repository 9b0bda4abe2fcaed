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
const { Inject } = require('./peers.js').loadNest();

/** A global module that provides one `TicketBroker`, and closes it when the application shuts down. */
class TicketingModule {
  #broker;

  /**
   * @internal
   * @param {TicketBroker} broker
   */
  constructor(broker) {
    this.#broker = broker;
  }

  /**
   * Configures the client. Invalid options fail the application's startup; an unavailable server does not.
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
    const create = async (/** @type {unknown[]} */ ...dependencies) => new TicketBroker(await useFactory(...dependencies));
    const providers = [{ provide: TicketBroker, useFactory: create, inject }];
    return { module: TicketingModule, global: true, imports, providers, exports: [TicketBroker] };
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

  /**
   * During the earlier hooks, schedules still fire and requests are still served.
   *
   * @internal
   */
  onApplicationShutdown() {
    return this.#broker.close();
  }
}

Inject(TicketBroker)(TicketingModule, undefined, 0);

module.exports = { TicketingModule };
