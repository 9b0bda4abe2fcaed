// Re-exports the CommonJS module, so that `instanceof` works across `import` and `require`.
import ticketing from './index.js';

export const {
  TicketBroker,
  Ticket,
  Tickets,
  Grant,
  fromEnv,
  keyFor,
  TicketError,
  TicketTimeout,
  TicketBusy,
  TicketNotConnected,
  TicketIndeterminate,
  TicketInsufficientLease,
  TicketNotHeld,
  TicketReleaseUnconfirmed,
  TicketAuthError,
  TicketTlsError,
  TicketWrongDomain,
  TicketInvalidInput,
  TicketClientCapacity,
  TicketClosed,
  TicketUnsupported,
} = ticketing;
