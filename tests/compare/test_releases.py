"""A release must build with the working copy's profile, whichever settings that has."""

import tomllib
import unittest

import releases


class ProfileOptions(unittest.TestCase):
    def test_each_option_is_toml(self) -> None:
        options = [tomllib.loads(option.removeprefix("--config=")) for option in releases.profile_options()]
        packages = [option["profile"]["dev"].get("package") for option in options]

        self.assertIn({"memchr": {"opt-level": 1}}, packages)
        self.assertIn({"*": {"debug-assertions": False}}, packages)
