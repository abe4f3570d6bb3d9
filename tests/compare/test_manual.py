"""Tests of the offers that a manual yields, and that a binary which has lost one fails. The binaries are scripts."""

import json
import tempfile
import unittest
from pathlib import Path

import manual
import schema_examples
from differ import Record

HELP = """$ mcpp --help
Options:
  -V, --version
          Print version

$ mcpp logs --help
Options:
  -n, --tail <N>
          Show the last N records

          [alias: --lines]

      --format <FORMAT>
          Possible values:
          - text: For people
          - json

Examples:
  mcpp logs --tail 5
"""
PAGE = """Run `mcpp logs --format table --since 5m | grep --count a`.

```yaml
lanes: 2
```
"""
SCHEMA: Record = {
    "$defs": {"spool": {"type": "object", "properties": {"when_full": {"enum": ["wait", "drop"]}}}},
    "type": "object",
    "properties": {"spool": {"anyOf": [{"type": "boolean"}, {"$ref": "#/$defs/spool"}, {"type": "null"}]}},
}
# It answers as mcpp does if its arguments or its input have the text LOST.
BINARY = """#!/bin/sh
case "$* $(cat)" in
check*'LOST'*) echo '{"files": [{"findings": [{"severity": "error", "message": "MESSAGE"}]}]}' ;;
*'LOST'*) echo 'error: MESSAGE' >&2 ;;
*) exit 0 ;;
esac
exit 2
"""


class Manual(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.write("fixtures/help/long.txt", HELP)
        self.write("README.md", "")
        self.write("docs/reference/logs.md", PAGE)
        self.write("docs/pipeline.schema.json", json.dumps(SCHEMA))
        self.write("pipelines/loki.yaml", "")

    def write(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def binary(self, name: str, lost: str, message: str) -> Path:
        path = self.write(name, BINARY.replace("LOST", lost).replace("MESSAGE", message))
        path.chmod(0o755)
        return path

    def broken(self, lost: str, message: str, lost_in_release: str = "nothing") -> list[str]:
        release = self.binary("old", lost_in_release, message)
        working_copy = self.binary("new", lost, message)
        offers = manual.all_offers(self.folder)
        return [one.name.removeprefix("manual/") for one in offers if manual.shortfall(one, manual.ask(working_copy, one), release)]

    def test_each_kind_of_offer_fails_when_it_is_lost(self) -> None:
        table = [
            ("nothing", "unknown key", []),
            ("--version", "unexpected argument", ["flags/--version"]),
            (" -n=", "unexpected argument", ["flags/logs/-n=1"]),
            ("--lines", "unexpected argument", ["flags/logs/--lines=1"]),
            ("=json --help", "invalid value", ["flags/logs/--format=json"]),
            ("=table", "invalid value", ["flags/logs/--format=table"]),
            ("--since", "unexpected argument", ["flags/logs/--since=5m"]),
            ("--count", "unexpected argument", []),
            ("when_full", "unknown key", ["settings/spool.when_full=wait", "settings/spool.when_full=drop"]),
            ('"drop"', "is not a valid value for this setting", ["settings/spool.when_full=drop"]),
            ("true", "a new rule forbids it", ["settings/spool:boolean"]),
            ("lanes", "unknown key", ["examples/docs/reference/logs.md/1", "examples/docs/reference/logs.md/1/completed"]),
            ("init loki", "no such pipeline", ["pipelines/loki/init"]),
            ("loki.yaml", "a new rule forbids it", ["pipelines/loki/check"]),
        ]
        for lost, message, names in table:
            with self.subTest(lost):
                self.assertEqual(self.broken(lost, message), names)

    def test_what_the_release_refuses_too_passes_unless_the_manual_promises_it(self) -> None:
        self.assertEqual(self.broken("lanes", "unknown key", "lanes"), [])
        self.assertEqual(self.broken("--tail", "invalid value", "--tail"), [])
        self.assertEqual(self.broken("true", "needs Kafka", "true"), [])
        self.assertEqual(self.broken("true", "unknown key", "true"), ["settings/spool:boolean"])
        self.assertEqual(self.broken("loki.yaml", "needs Kafka", "loki.yaml"), ["pipelines/loki/check"])

    def test_reworded_refusal_is_an_error(self) -> None:
        manual.check_refusals(self.binary("same", "-", "unknown key"))
        with self.assertRaisesRegex(manual.ManualError, "cannot recognise"):
            manual.check_refusals(self.binary("reworded", "-", "no such key"))

    def test_manual_without_one_kind_of_offer_is_an_error(self) -> None:
        (self.folder / "pipelines/loki.yaml").unlink()
        with self.assertRaisesRegex(manual.ManualError, "no ready-made pipelines"):
            manual.all_offers(self.folder)

    def test_every_key_of_the_real_schema_has_an_example(self) -> None:
        schema = json.loads((Path(__file__).parents[2] / "docs/pipeline.schema.json").read_text())
        text = json.dumps([document for _, document in schema_examples.all_examples(schema)])

        keys = {key for definition in (schema, *schema["$defs"].values()) for key in definition.get("properties", {})}
        self.assertEqual([key for key in keys if f'"{key}":' not in text], [])
