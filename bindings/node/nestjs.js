'use strict';

const { Locked, currentTicket } = require('./lib/nestjs/locked.js');
const { TicketingModule } = require('./lib/nestjs/module.js');

module.exports = { TicketingModule, Locked, currentTicket };
