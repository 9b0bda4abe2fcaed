"""The shared conformance scenarios, run with the async and the blocking API."""

import subprocess

import conformance
import pytest
from support import BIN, RESULTS, TABLE


@pytest.mark.parametrize("language", conformance.FORMS)
def test_conformance_scenarios(language: str) -> None:
    server = str(BIN / "ticketing-scripted-server")
    failed = conformance.run(language, server, str(TABLE), RESULTS)
    subprocess.run([server, "report", str(RESULTS / f"{language}.jsonl")], check=False)
    for verdict in failed:
        print(f"\n{verdict['case']}: {verdict.get('why')}")
        print(*(f"  {line}" for line in verdict.get("record") or []), sep="\n")
    assert not failed, [verdict["case"] for verdict in failed]
