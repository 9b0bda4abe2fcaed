// The application's work. README.md describes its events and control files.

import { randomUUID } from 'node:crypto';
import { appendFileSync, existsSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

/** @type {(event: string, fields?: object) => void} */
export const record = (event, fields) => appendFileSync('events', `${JSON.stringify({ event, ...fields })}\n`);

/** @type {(ticket: import('ticketing').Ticket, item: string) => Promise<void>} */
async function run(ticket, item) {
  const fields = { job: ticket.key, item, run: randomUUID(), pid: process.pid };
  do {
    record('working', fields);
    await sleep(200);
    if (existsSync('stop')) ticket.stepDown();
    if (ticket.signal.aborted) return record('aborted', fields);
    if (existsSync('fail')) {
      record('aborted', fields);
      throw new Error('the work failed');
    }
  } while (existsSync('block'));
  record('finished', fields);
}

export const sendInvoices = run;

/** @type {typeof run} */
export const reindex = (ticket, shop) => run(ticket, readFileSync(`${shop}.version`, 'utf8'));
