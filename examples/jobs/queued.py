"""Queues a job only if it is not already queued. See "One queued job at a time" in docs/sdks/recipes.md.

A duplicate job is harmless, but a missing one loses a change. So `enqueue` sends a message unless a skip shows that the
mark is held. If it fails, it may have left a mark without a job, so call it again with `is_retry`, which always sends.

During an outage, `enqueue` can take about 10 s, and then sends a message without a token. Its unanswered request may still
have set the mark, which makes other producers skip. The worker therefore fails a job without a token while the mark is
held, and the queue retries it.

An outage can queue many such jobs for one key, and they would occupy every worker if they all waited for its lock. So a job
without a token does not wait: if another run has the lock, `hold` fails, and the queue retries the job later. Do not use
`try_hold` there. Its skip would report success, although the other run may have read its input before the change.
"""

import contextlib

import ticketing


def enqueue(broker, job, send, is_retry=False):
    mark, is_queued = f"{job}:queued", False
    try:
        with broker.try_hold(mark, hold_at_least=600) as attempt:
            if attempt.skipped:
                is_queued = not is_retry
            else:
                try:
                    send(str(attempt.ticket.token))
                except BaseException:
                    broker.release_sync(mark, attempt.ticket.token)
                    raise
                is_queued = True
    except ticketing.TicketError as error:
        # Continue in an outage or a shutdown, or if a fast worker has already cleared the mark.
        if not (error.transient or error.kind in ("closed", "not_held")):
            raise
    if not is_queued:
        send(None)


def run_queued(broker, job, token, work, stop=None):
    mark = f"{job}:queued"
    with broker.hold(job, wait=60 if token else 0, stop=stop) as ticket:
        if token:
            with contextlib.suppress(ticketing.TicketNotHeld):  # already cleared, or expired
                broker.release_sync(mark, int(token))
        elif broker.status_sync(mark).holders:
            raise RuntimeError(f"{mark} is still held")
        work(ticket)
        if ticket.should_stop():
            raise RuntimeError(f"{job} may not have finished: {ticket.loss_reason}")
