// Type checks for CommonJS imports. This file is compiled but never run.

import ticketing = require('ticketing');
import fencing = require('ticketing/fencing');

export const broker: ticketing.TicketBroker = ticketing.TicketBroker.connect('a:5225');
export const error: ticketing.TicketError = new ticketing.TicketTimeout('message', { key: 'k', owner: 1n });
export const fencingCode: fencing.FencingErrorCode = new fencing.StaleToken({ key: 'k', token: 1n, seen: 2n }).code;
