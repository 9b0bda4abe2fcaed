"""The servers that all tests share."""

from collections.abc import Iterator

import pytest
import requests
import servers


@pytest.fixture(scope="session")
def session() -> Iterator[requests.Session]:
    with servers.new_session() as session:
        yield session


@pytest.fixture(scope="session")
def standalone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with servers.standalone(tmp_path_factory.mktemp("standalone")) as admin:
        yield admin


@pytest.fixture(scope="session")
def in_grace(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with servers.in_grace(tmp_path_factory.mktemp("in_grace")) as admin:
        yield admin


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    with servers.cluster(tmp_path_factory.mktemp("cluster")) as admins:
        yield admins
