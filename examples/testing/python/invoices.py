"""The code under test."""


def send(broker, number, mail):
    """Sends an invoice, unless another worker is sending it."""
    with broker.try_hold(f"invoice:{number}") as attempt:
        if not attempt.skipped:
            mail(number)
    return not attempt.skipped
