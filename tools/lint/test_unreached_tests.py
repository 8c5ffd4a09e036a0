"""Changes a small repository in one way at a time, and expects that unreached_tests.py reports it."""

import unittest

from unreached_tests import Repository, problems

LONG = """
PARTS=(slow archive speed)
usage() {
  cat <<'TEXT'
  tests/long/soak/run is only mentioned
TEXT
}
# So is tests/long/soak/run here.
run() {
  case "$1" in
    slow) run_marked slow --test it -- ;;
    archive) run_marked 'long archive' --test it -- ;;
    speed)
      tests/long/soak/run install && tests/long/speed/run
      ;;
  esac
}
"""
SYSTEM = """
SUITES=(engine guides)
suite() {
  case "$1" in
    engine) cargo test --test "$1" ;;
    guides) "tests/system/$1/run" ;;
  esac
}
"""
FILES = {
    ".github/workflows/ci.yml": "pull_request:\ncommand: .ci/run",
    ".github/workflows/long.yml": "schedule:\nrun: .ci/long --list",
    ".ci/run": "./x system",
    ".ci/long": LONG,
    "tests/system/run": SYSTEM,
    "tests/system/engine/main.rs": "",
    "tests/system/guides/run": "",
    "tests/long/speed/run": "",
}


def ignored(reason: str, name: str = "example") -> str:
    return f'#[test]\n#[ignore = "{reason}"]\nfn {name}() {{}}\n'


def problems_with(changes: dict[str, str]) -> list[str]:
    files = FILES | changes
    return problems(Repository(files, {path for path in files if path.endswith(("/run", "/bench"))}))


class UnreachedTests(unittest.TestCase):
    def assert_reported(self, path: str, text: str, message: str) -> None:
        found = problems_with({path: text})
        self.assertEqual(len(found), 1, found)
        self.assertIn(message, found[0])

    def test_tests_that_a_workflow_runs_pass(self) -> None:
        tests = [ignored("system: x", "a"), ignored("slow: x", "b"), ignored("long archive: x", "c")]
        helper = ignored("helper: x", "child") + 'fn parent() { start("child") }'
        self.assertEqual(problems_with({"tests/it/a.rs": "".join(tests) + helper}), [])

    def test_an_ignored_test_needs_a_mark(self) -> None:
        for attribute in ['#[ignore = "takes minutes"]', "#[ignore]", "#[cfg_attr(unix, ignore)]"]:
            with self.subTest(attribute):
                text = f"#[test]\n{attribute}\nfn a() {{}}"
                self.assert_reported("tests/it/a.rs", text, "tests/it/a.rs:2: begin the reason")

    def test_a_part_must_select_the_mark(self) -> None:
        self.assert_reported("tests/it/a.rs", ignored("long speed: x"), "no part of .ci/long selects")

    def test_the_runner_must_build_the_program(self) -> None:
        self.assert_reported("crates/store/src/a.rs", ignored("slow: x"), ".ci/long does not run")
        self.assert_reported("tests/system/engine/a.rs", ignored("system: x"), "tests/system/run does not run")

    def test_the_runner_must_find_the_name(self) -> None:
        self.assert_reported("tests/it/a.rs", '#[ignore = "slow: x"]\n#[test]\nfn a() {}', "directly above")

    def test_a_system_test_must_not_be_skipped_by_the_name_of_another(self) -> None:
        text = ignored("slow: x", "a_restore") + ignored("system: x", "a_restore_is_noticed")
        self.assert_reported("tests/it/a.rs", text, "a.rs:5: rename it")

    def test_a_helper_must_be_started(self) -> None:
        self.assert_reported("tests/it/a.rs", ignored("helper: x"), "starts this helper")

    def test_every_script_and_program_must_be_called(self) -> None:
        for path in ["tests/long/soak/run", "tests/long/speed/bench", "tests/system/browser/run"]:
            with self.subTest(path):
                self.assert_reported(path, "", f"{path}: call it")
        self.assert_reported("tests/system/chaos/main.rs", "", "--test chaos")
        self.assert_reported("tests/system/browser/test_login.py", "", "add an executable script")

    def test_the_list_and_the_branches_must_agree(self) -> None:
        self.assert_reported(".ci/long", LONG.replace("archive speed)", "archive)"), "`speed` must be both")
        self.assert_reported("tests/system/run", SYSTEM.replace("guides)\n", "guides sync)\n"), "`sync` must be both")

    def test_the_workflows_must_call_the_runners(self) -> None:
        self.assert_reported(".github/workflows/ci.yml", "# Runs .ci/run\npull_request:", "on pull requests")
        self.assert_reported(".github/workflows/long.yml", "run: .ci/long --list", "no scheduled workflow")
        self.assert_reported(".ci/run", "./x test", "does not run the system tests")


if __name__ == "__main__":
    unittest.main()
