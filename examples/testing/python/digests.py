"""The code under test. Like most applications, it does not expose its token."""

from locks import broker


def send(mail):
    with broker.hold("digest"):
        mail()
