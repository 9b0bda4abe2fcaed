'use strict';

const { TicketBroker, fromEnv, keyFor } = require('./lib/broker.js');
const errors = require('./lib/errors.js');
const { Grant } = require('./lib/grant.js');
const { Ticket } = require('./lib/ticket.js');
const { Tickets } = require('./lib/tickets.js');

const { byCode, errorOf, fail, ...classes } = errors;

module.exports = { TicketBroker, Ticket, Tickets, Grant, fromEnv, keyFor, ...classes };
