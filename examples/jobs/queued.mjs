// Queues a job only if it is not already queued. See "One queued job at a time" in docs/sdks/recipes.md.
//
// A duplicate job is harmless, but a missing one loses a change. So `enqueue` sends a message unless a skip shows that the
// mark is held. If it fails, it may have left a mark without a job, so call it again with `isRetry`, which always sends.
//
// During an outage, `enqueue` can take about 10 s, and then sends a message without a token. Its unanswered request may still
// have set the mark, which makes other producers skip. The worker therefore fails a job without a token while the mark is
// held, and the queue retries it.
//
// An outage can queue many such jobs for one key, and they would occupy every worker if they all waited for its lock. So a job
// without a token does not wait: if another run has the lock, `hold` fails, and the queue retries the job later. Do not use
// `tryHold` there. Its skip would report success, although the other run may have read its input before the change.

import { TicketNotHeld } from 'ticketing';

export async function enqueue(broker, job, send, isRetry = false) {
  const mark = `${job}:queued`;
  let isQueued = false;
  try {
    const { skipped } = await broker.tryHold(mark, { holdAtLeast: { minutes: 10 } }, async ({ token }) => {
      try {
        await send(String(token));
      } catch (error) {
        await broker.release(mark, token);
        throw error;
      }
      isQueued = true;
    });
    if (skipped) isQueued = !isRetry;
  } catch (error) {
    // Continue in an outage or a shutdown, or if a fast worker has already cleared the mark.
    if (!(error.transient || ['closed', 'not_held'].includes(error.code))) throw error;
  }
  if (!isQueued) await send(null);
}

export async function runQueued(broker, job, token, work) {
  const mark = `${job}:queued`;
  await broker.hold(job, { wait: token ? 60 : 0 }, async (ticket) => {
    if (token) {
      await broker.release(mark, BigInt(token)).catch((error) => {
        if (!(error instanceof TicketNotHeld)) throw error; // otherwise already cleared, or expired
      });
    } else if ((await broker.status(mark)).holders) {
      throw new Error(`${mark} is still held`);
    }
    await work(ticket);
    ticket.signal.throwIfAborted();
  });
}
