"""Every error code of the API raises the exception of its outcome (P10). A Go test keeps the table complete."""

from __future__ import annotations

import json
import unittest

from fencepost import Client, OutcomeUnknown, Refused, Unavailable
from test_fencepost import HERE, Node

OUTCOMES = HERE.parent.parent / "httpapi" / "wire" / "testdata" / "outcomes.json"


class Codes(unittest.TestCase):
    def test_every_code_is_classified(self) -> None:
        table = json.loads(OUTCOMES.read_text())
        table["unknown"]["of_a_proxy"] = 503
        statuses = {code: status for codes in table.values() for code, status in codes.items()}
        client = Client([Node(self, lambda code: (statuses[code], json.dumps({"code": code}))).url])
        exceptions = {"refused": Refused, "unavailable": Unavailable, "unknown": OutcomeUnknown}
        for outcome, codes in table.items():
            for code in codes:
                with self.subTest(code), self.assertRaisesRegex(exceptions[outcome], code + ": no details"):
                    client._call("PUT", "/v1/kv/" + code, attempt=60, patience=0)
