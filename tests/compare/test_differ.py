"""Tests of the differ, and of the verdicts on its differences. They need no binary."""

import unittest

import accepted
from answers import Answer
from case import Case, Output
from differ import Json, Record, differences
from verdicts import Verdict, judge

READY = {"deployment": "shop", "message": "ready", "level": "INFO"}
FULL = {"deployment": "shop", "message": "disk is full", "level": "ERROR"}
CASE = Case("levels/logs", ("logs",), Output.RECORDS, exit_codes=(0, 4))
ENTRY = """
[[difference]]
changelog = "A full disk is an error"
cases = ["levels/*"]
logs = ["shop"]
changes = [{ key = "records[].level", record = "*disk*", old = '"INFO"', new = '"ERROR"' }]
"""
CHANGELOG = """# Changelog

## 0.2.0

- A full disk
  is an error, in every log.
- A full spool waits.

## 0.1.0

- A slow disk is a warning.
"""


def found(old: Json, new: Json) -> list[tuple[str, str, str]]:
    return [(difference.place.key, difference.old, difference.new) for difference in differences(old, new)]


def answer(*records: Record, exit_code: int = 0) -> Answer:
    return Answer(exit_code, {"records": list(records)} if records else {}, "")


def verdict(old: Answer, new: Answer, entries: str = "") -> Verdict:
    return judge(CASE, old, new, accepted.parse(entries, CHANGELOG)).verdict


class Differ(unittest.TestCase):
    def test_a_record_that_gains_a_log_keeps_its_partner(self) -> None:
        old = [{"message": "ready", "level": "INFO"}, FULL]
        self.assertEqual(found(old, [READY, FULL]), [])
        self.assertEqual(found(old, [READY | {"level": "WARN"}, FULL]), [("[].level", '"INFO"', '"WARN"')])

    def test_added_key_passes_at_any_depth(self) -> None:
        self.assertEqual(found({"a": [{"b": {}}]}, {"a": [{"b": {"c": 1}, "d": "x"}], "e": 2}), [])

    def test_changed_value_is_named(self) -> None:
        table: list[tuple[Json, Json, str, str]] = [
            (1, 2, "1", "2"),
            (1, True, "1", "true"),
            (1, "1", "1", '"1"'),
            (None, 0, "null", "0"),
            ([1], [1, 2], "[1]", "[1,2]"),
            ([0], [False], "[0]", "[false]"),
            ({}, [], "{}", "[]"),
        ]
        for old, new, old_text, new_text in table:
            self.assertEqual(found({"a": {"b": old}}, {"a": {"b": new}}), [("a.b", old_text, new_text)])

    def test_removed_key_is_a_difference(self) -> None:
        self.assertEqual(found({"a": None}, {}), [("a", "null", "absent")])

    def test_missing_or_added_record_is_one_difference(self) -> None:
        records = [{"message": str(number)} for number in range(5)]

        self.assertEqual(found(records, records[:1] + records[2:]), [("[]", '{"message":"1"}', "absent")])
        self.assertEqual(found(records[1:], records), [("[]", "absent", '{"message":"0"}')])

    def test_list_of_names_differs_by_name(self) -> None:
        self.assertEqual(found(["a", "b"], ["b", "c"]), [("[]", '"a"', "absent"), ("[]", "absent", '"c"')])
        self.assertEqual(found(["a", "b"], ["b", "a"]), [("", '["a","b"]', '["b","a"]')])

    def test_duplicate_is_a_difference(self) -> None:
        self.assertEqual(len(found([READY], [READY, READY])), 1)

    def test_other_order_is_a_difference(self) -> None:
        self.assertEqual([key for key, _, _ in found([READY, FULL], [FULL, READY])], ["[].(order)"])

    def test_changed_ids_are_the_only_difference_of_similar_records(self) -> None:
        old = [READY | {"took": 1, "id": "a"}, READY | {"took": 2, "id": "b"}]
        new = [READY | {"took": 2, "id": "c"}, READY | {"took": 1, "id": "d"}]

        self.assertEqual([key for key, _, _ in found(old, new)], ["[].id", "[].id"])

    def test_changed_id_is_found_in_its_record(self) -> None:
        (difference,) = differences([READY | {"id": "a"}, FULL | {"id": "b"}], [READY | {"id": "a"}, FULL | {"id": "c"}])

        self.assertEqual((difference.place.log, difference.place.key), ("shop", "[].id"))
        self.assertIn("disk is full", difference.place.record)


class Verdicts(unittest.TestCase):
    def test_exit_code_counts(self) -> None:
        self.assertEqual(verdict(answer(READY), answer(READY)), Verdict.EQUAL)
        self.assertEqual(verdict(answer(READY), answer(READY, exit_code=1)), Verdict.DIFFERENT)

    def test_output_of_one_side_is_no_added_key(self) -> None:
        self.assertEqual(verdict(answer(), answer(READY)), Verdict.DIFFERENT)
        self.assertEqual(verdict(answer(READY), answer()), Verdict.DIFFERENT)

    def test_two_failures_or_silences_are_not_equal(self) -> None:
        self.assertEqual(verdict(answer(), answer()), Verdict.UNANSWERED)
        self.assertEqual(verdict(answer(READY, exit_code=1), answer(READY, exit_code=1)), Verdict.UNANSWERED)

    def test_refusal_by_either_binary_is_a_difference(self) -> None:
        self.assertEqual(verdict(answer(exit_code=2), answer(READY)), Verdict.DIFFERENT)
        self.assertEqual(verdict(answer(READY), answer(exit_code=2)), Verdict.DIFFERENT)

    def test_entry_accepts_only_what_it_names(self) -> None:
        old = FULL | {"level": "INFO"}
        elsewhere = {"deployment": "files"}

        self.assertEqual(verdict(answer(old), answer(FULL), ENTRY), Verdict.ACCEPTED)
        self.assertEqual(verdict(answer(old), answer(FULL | {"level": "WARN"}), ENTRY), Verdict.DIFFERENT)
        self.assertEqual(verdict(answer(old | elsewhere), answer(FULL | elsewhere), ENTRY), Verdict.DIFFERENT)
        self.assertEqual(verdict(answer(READY), answer(READY | {"level": "ERROR"}), ENTRY), Verdict.DIFFERENT)
        self.assertEqual(verdict(answer(old), answer(FULL, exit_code=4), ENTRY), Verdict.DIFFERENT)

    def test_entry_without_a_difference_stays_unused(self) -> None:
        self.assertEqual(judge(CASE, answer(FULL), answer(FULL), accepted.parse(ENTRY, CHANGELOG)).used, set())


class Entries(unittest.TestCase):
    def test_wide_or_incomplete_entry_is_refused(self) -> None:
        edits = [
            ('"levels/*"', '"*"'),
            ('"records[].level"', '"*"'),
            ('changelog = "A full disk is an error"', ""),
            ("record =", "recrod ="),
            (""", old = '"INFO"'""", ""),
        ]
        for text, replacement in edits:
            with self.subTest(replacement), self.assertRaises(accepted.AcceptedError):
                accepted.parse(ENTRY.replace(text, replacement), CHANGELOG)

    def test_entry_quotes_one_line_of_the_working_version(self) -> None:
        for quoted in ("", "A full disk is fatal", "A slow disk is a warning", "A full", "0.2.0"):
            with self.subTest(quoted), self.assertRaisesRegex(accepted.AcceptedError, "CHANGELOG.md"):
                accepted.parse(ENTRY.replace("A full disk is an error", quoted), CHANGELOG)

    def test_reviewed_file_is_valid(self) -> None:
        accepted.read()
