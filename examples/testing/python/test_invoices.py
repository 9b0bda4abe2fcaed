"""The `ticketing_broker` fixture needs no import or setup."""

import invoices


def test_sends_invoice(ticketing_broker):
    sent = []
    assert invoices.send(ticketing_broker, 7, sent.append)
    assert sent == [7]


def test_skips_locked_invoice(ticketing_broker):
    sent = []
    with ticketing_broker.hold("invoice:7"):
        assert not invoices.send(ticketing_broker, 7, sent.append)
    assert sent == []
