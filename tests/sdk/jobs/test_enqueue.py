"""The recipe's `enqueue`, with a credential that has only the right `acquire` on one prefix."""

import secrets
import subprocess
import sys
from pathlib import Path

import pytest
from deployment import environment, example
from support import BIN, ROOT, TIMEOUT, Process

TENANTS = """
tenant.shop = { prefixes = ["shop/"] }
credential.web = { tenant = "shop", secret_file = "secret", acquire = ["shop/"] }
"""
PYTHON = """
from unittest import mock

def call(job, *args, send=lambda token: print("token" if token else "no-token")):
    try:
        enqueue(broker, job, send, *args)
    except Exception as error:
        print(getattr(error, "kind", "unsent"))

with ticketing.from_env() as broker:
    broker.wait_ready_sync(60)
    for job in "shop/a", "shop/a", "other/a", "shop/a b":
        call(job)
    with mock.patch.object(type(broker), "release_sync", side_effect=ticketing.TicketReleaseUnconfirmed("outage")):
        call("shop/b", send=mock.Mock(side_effect=OSError))
    call("shop/b", True)
    call("shop/fast", send=lambda token: run_queued(broker, "shop/fast", token, lambda _: print("ran")))
call("shop/closed")
"""
JAVASCRIPT = """
import { mock } from 'node:test';
import { fromEnv, TicketReleaseUnconfirmed } from 'ticketing';

const call = (job, isRetry, send = (token) => console.log(token ? 'token' : 'no-token')) =>
  enqueue(broker, job, send, isRetry).catch((error) => console.log(error.code ?? 'unsent'));

const broker = fromEnv();
await broker.waitReady(60);
for (const job of ['shop/a', 'shop/a', 'other/a', 'shop/a b']) await call(job);
mock.method(broker, 'release', () => Promise.reject(new TicketReleaseUnconfirmed('outage')));
await call('shop/b', false, () => Promise.reject(new Error()));
mock.reset();
await call('shop/b', true);
await call('shop/fast', false, (token) => runQueued(broker, 'shop/fast', token, () => console.log('ran')));
await broker.close();
await call('shop/closed');
"""
PROGRAMS = {"python": ([sys.executable, "-c"], PYTHON), "js": (["node", "--input-type=module", "-e"], JAVASCRIPT)}


@pytest.mark.parametrize("language", PROGRAMS)
def test_each_change_is_sent_or_reports_an_error(language: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    (tmp_path / "secret").write_text(secret := secrets.token_hex())
    (tmp_path / "tenants.toml").write_text(TENANTS)
    flags = ["--in-memory", "--listen", "127.0.0.1:0"]
    server = Process(BIN / "ticketing-server", *flags, "--tenants-file", tmp_path / "tenants.toml")
    request.addfinalizer(server.stop)
    env = environment(server.find(r"listening .*client=(\S+)")[0]) | {"TICKETING_CLIENT_SECRET": secret}
    interpreter, calls = PROGRAMS[language]
    command = [*interpreter, example("queued", language) + calls]
    output = subprocess.check_output(command, cwd=ROOT / "tests/sdk/frameworks/node", env=env, text=True, timeout=TIMEOUT)
    assert output.split() == ["token", "auth", "invalid_input", "unsent", "no-token", "ran", "no-token"]
