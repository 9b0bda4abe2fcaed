"""A decorator does not format its key, and warns if the key looks like a template."""

import pytest
import ticketing


def ship(ticket: object, order: int) -> int:
    return order


@pytest.mark.parametrize("form", ["hold", "try_hold"])
def test_key_that_names_a_parameter_warns(broker: ticketing.TicketBroker, form: str) -> None:
    lists = [] if form.startswith("try") else [["a", "order:{order}"]]
    for key in ["order:{order}", "order:{order.id}", "order:{order:05}", *lists]:
        with pytest.warns(ticketing.TicketWarning, match="not a template"):
            assert getattr(broker, form)(key)(ship)(7) == 7
    assert getattr(broker, form)("{tag}:order")(ship)(7) == 7
