"""A web request that can spare only 200 ms for its lock. `wait` lets the call queue, and `deadline` ends that wait."""

import ticketing


def work(ticket):
    print("update the cart with the token", ticket.token)


with ticketing.from_env() as broker:
    with broker.try_hold("cart:7", wait=1, deadline=0.2) as attempt:
        if not attempt.skipped:
            work(attempt.ticket)
            if attempt.ticket.should_stop():
                raise RuntimeError(f"the update may not have finished: {attempt.ticket.loss_reason}")
    # Respond after the block, because its end can still report a loss.
    print("503: try again" if attempt.skipped else "200: updated")
