"""Checks that all files have the same version and that released fixtures are unchanged, and tests `make version`."""

import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = "operations/tools/version.py"

sys.dont_write_bytecode = True
sys.path.append(str((ROOT / SCRIPT).parent))
from version import PLACES, precedence  # noqa: E402

CURRENT = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# A variable, so that the link check does not find the paths of this test.
DOCS = "docs"
EARLIER = "# Changelog\n\nAbout it.\n\n## 0.0.1 (first)\n\n### Added\n\n- All.\n"


def run(*command, cwd=ROOT):
    """Returns the messages of a command that fails, or else an empty text."""
    ended = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    return f"{ended.stderr}{ended.stdout}".strip() or "failed" if ended.returncode else ""


class Repository(unittest.TestCase):
    def test_versions_agree_and_fragments_are_valid(self):
        self.assertEqual(run(SCRIPT, "--check"), "")

    def test_no_example_has_a_version_that_the_command_misses(self):
        example = re.compile(r"(?:\bspanmill[-_:]|newTag: |image\.tag=)(\d+\.\d+\.\d+)")
        pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("operations/**/*.md")]
        for page in pages:
            name = str(page.relative_to(ROOT))
            expected = {CURRENT.partition("-")[0]} if name in PLACES else set()
            self.assertLessEqual(set(example.findall(page.read_text("utf-8"))), expected, name)

    def test_releases_go_by_their_commits_and_have_upgrade_tests(self):
        releases = re.search(r"^RELEASES := (.*)", (ROOT / "Makefile").read_text(), re.MULTILINE)[1].split()
        tests = ROOT / "integration/tests/cluster/full_suite"
        # Clusters of 0.1.0 do not mix with this version, so they upgrade after a full stop.
        stopped = re.findall(r"fn stopped_cluster_of_([0-9a-f]{8})_is", (tests / "upgrade/from_0_1.rs").read_text())
        rolling = re.findall(r"fn upgrade_from_([0-9a-f]{8})_and_back", (tests / "upgrade.rs").read_text())
        self.assertEqual(releases, stopped + rolling)
        self.assertIn(releases[-1], rolling)

    def test_fixtures_of_releases_are_unchanged(self):
        advice = "users have files with these bytes: restore the fixture, and give the new format a new version"
        self.assertEqual(run("sha256sum", "--check", "--quiet", "integration/testdata/released.sha256"), "", advice)


class Command(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in [*PLACES, SCRIPT, "Makefile", "changelog.d/README.md"]:
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, self.root / name)
        (self.root / "CHANGELOG.md").write_text(EARLIER)

    def make(self, version):
        return run("make", "--silent", "version", f"VERSION={version}", cwd=self.root)

    def add(self, name, text):
        (self.root / "changelog.d" / name).write_text(text)

    def files(self):
        paths = (path for path in self.root.rglob("*") if path.is_file())
        return {str(path.relative_to(self.root)): path.read_text("utf-8") for path in paths}

    def test_only_the_versions_of_spanmill_change(self):
        before = self.files()
        self.assertEqual(self.make("90.10.0"), "")
        after = self.files()
        for name in PLACES:
            self.assertIn("90.10.0", after[name], name)
            self.assertEqual(after[name].replace("90.10.0", CURRENT), before[name], name)
        for crate in tomllib.loads(after["Cargo.lock"])["package"]:
            self.assertEqual(crate["version"] == "90.10.0", "source" not in crate, crate["name"])

    def test_a_file_with_another_version_is_named(self):
        for name in PLACES.keys() - {"Cargo.toml"}:
            text = (self.root / name).read_text("utf-8")
            (self.root / name).write_text(text.replace(CURRENT, "0.0.9"), "utf-8")
            self.assertIn(f"unlike {name}:", run(SCRIPT, "--check", cwd=self.root))
            (self.root / name).write_text(text, "utf-8")

    def test_fragments_are_folded_and_a_second_run_adds_to_the_section(self):
        self.add("a.fixed.md", f"One [link](../{DOCS}/a.md#b),\r\n[another](README.md) and `x[1](../y)`.\r\n")
        self.add("b.added.md", "[A site](https://example.com/../a) and [a name][c].\n\n[c]: ../c.md\n")
        self.assertEqual(self.make("90.0.0"), "")
        changelog = self.root / "CHANGELOG.md"
        changelog.write_text(changelog.read_text().replace("has the steps.", "has the steps. By hand."))
        self.add("a.fixed.md", "Newer.")
        self.add("z.changed.md", "- Do this.\n- And this.\n")
        self.add("y.removed.md", "Gone.")
        expected = f"""## 90.0.0

[Upgrading]({DOCS}/operators/upgrading.md) has the steps. By hand.

### Removed: check before you upgrade

- Gone.

### Changed: check before you upgrade

- Do this.
- And this.

### Added

- [A site](https://example.com/../a) and [a name][c].

  [c]: c.md

### Fixed

- One [link]({DOCS}/a.md#b),
  [another](changelog.d/README.md) and `x[1](../y)`.
- Newer.

"""
        for _ in range(2):
            self.assertEqual(self.make("90.0.0"), "")
            self.assertEqual(changelog.read_text(), EARLIER.replace("## 0.0.1", expected + "## 0.0.1"))
            self.assertEqual([path.name for path in (self.root / "changelog.d").iterdir()], ["README.md"])

    def test_a_pre_release_keeps_the_fragments(self):
        self.add("a.fixed.md", "Text.")
        for version in ["90.0.1-dev", "90.1.0-rc.1"]:
            self.assertEqual(self.make(version), "")
            self.assertEqual(run(SCRIPT, "--check", cwd=self.root), "")
        self.assertEqual(self.files()["CHANGELOG.md"], EARLIER)
        self.assertEqual(self.make("90.1.0"), "")
        self.assertIn("- Text.", self.files()["CHANGELOG.md"])

    def test_versions_sort_as_semantic_versions(self):
        ordered = "0.9.0 0.10.0 1.0.0-2 1.0.0-alpha 1.0.0-alpha.1 1.0.0-rc.2 1.0.0-rc.10 1.0.0 1.0.1-dev".split()
        self.assertEqual(sorted(reversed(ordered), key=precedence), ordered)

    def test_a_mistake_changes_nothing(self):
        self.assertEqual(self.make("89.0.1-dev"), "")
        self.add("good.added.md", "Text.")
        malformed = ["", "90", "90.1", "v90.0.0", "90.01.0", "90.0.0+a", "90.0.0-", "90.0.0.1", "90.0.0 it's"]
        misnamed = ["a.md", "a.fix.md", "a.added.txt", ".added.md", "a.Added.md"]
        for version, fragment, text, message in [
            *((version, "a.added.md", "Text.", f'"{version}" is not a version') for version in malformed),
            *(("90.0.0", name, "Text.", f"changelog.d/{name} is misnamed") for name in misnamed),
            ("90.0.0", "a.added.md", " \n", "changelog.d/a.added.md is empty"),
            # The commit after a release raises the version, so no clone can make that release again.
            ("89.0.0", "a.added.md", "Text.", "89.0.0 is lower than the current version 89.0.1-dev"),
        ]:
            with self.subTest(message):
                self.add(fragment, text)
                before = self.files()
                self.assertIn(message, self.make(version))
                self.assertEqual(self.files(), before)
            (self.root / "changelog.d" / fragment).unlink()


if __name__ == "__main__":
    unittest.main()
