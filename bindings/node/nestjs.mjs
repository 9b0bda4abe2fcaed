// Re-exports the CommonJS module, so that `import` and `require` share the injection tokens and the current lock.
import nestjs from './nestjs.js';

export const { TicketingModule, Locked, currentTicket } = nestjs;
