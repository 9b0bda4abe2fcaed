'use strict';

// `Channel.publish` turns a subscriber's error into an uncaught exception, and no public API prevents that. To report it
// as a warning instead, this calls the channel's private list of subscribers. Without that list, the exception is uncaught.

const { warn } = require('../warnings.js');

const reported = new WeakSet();

/** @type {(channel: import('node:diagnostics_channel').Channel, message: object) => void} */
function publish(channel, message) {
  const subscribers = Reflect.get(channel, '_subscribers');
  if (!Array.isArray(subscribers)) return channel.publish(message);
  // A copy, because a subscriber can unsubscribe.
  subscribers.slice().forEach(async (subscriber) => {
    try {
      await subscriber(message, channel.name);
    } catch (error) {
      if (reported.has(subscriber)) return;
      reported.add(subscriber);
      warn('TICKETING_SUBSCRIBER', `a subscriber of ${String(channel.name)} threw; its further errors are not reported`, error);
    }
  });
}

module.exports = { publish };
