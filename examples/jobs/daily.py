"""Retries a daily job until it succeeds, and does not repeat it afterwards. See "Once a day" in docs/sdks/recipes.md."""


def once_a_day(broker, job, date, work, stop=None):
    if not date:
        raise ValueError(f"{job} needs the date of its firing")
    mark = f"{job}:{date}"
    with broker.hold(job, stop=stop) as ticket:
        if broker.status_sync(mark).holders:
            return
        work(ticket, date)
        if ticket.should_stop():
            raise RuntimeError(f"{job} may not have finished: {ticket.loss_reason}")
        with broker.hold(mark, hold_at_least=24 * 3600):
            pass
