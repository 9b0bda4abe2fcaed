// Usage of `Temporal.Duration`, which `types.mts` omits to show that the types do not need it. This file is never run.

import { TicketBroker, fromEnv, type Ticket, type TicketIndeterminate, type Tickets } from 'ticketing';
import { Locked, TicketingModule } from 'ticketing/nestjs';

export async function use(time: Temporal.Duration, error: TicketIndeterminate): Promise<Ticket | Tickets | null> {
  const broker = new TicketBroker({ addrs: 'a', drainTimeout: time });
  fromEnv({ drainTimeout: time });
  await broker.waitReady(time);
  await broker.hold('k', { wait: time, lease: time, keep: time, deadline: time, minRemaining: time, holdAtLeast: time }, () => {});
  await broker.campaign('k', 'a', { wait: time, lease: time, deadline: time }, () => {});
  await broker.elector('k', 'a', { lease: time }, () => {}).stop(time);
  await broker.acquire('k', { wait: time, lease: time });
  await broker.acquireAll(['k'], time, time);
  await broker.tryAcquire('k', time);
  const ticket: Ticket = await broker.acquire('k', time, time);
  await ticket.renew(time);
  ticket.keep(time);
  await broker.adopt(ticket.detach(), time);
  TicketingModule.forRoot({ addrs: 'a', drainTimeout: time });
  Locked('k', { wait: time, lease: time, holdAtLeast: time });
  // @ts-expect-error: a duration is not options
  await broker.hold('k', time, () => {});
  return error.verify(time);
}
