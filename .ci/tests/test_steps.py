"""The rules of steps.sh, in a small repository: what fails a run, and when a group runs."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

STEPS = Path(__file__).resolve().parents[1] / "steps.sh"
GATE = """
define_group part src
part_group() { step first true; step second check; }
full() { step always true; run_group part; step long true; }
leave_out full
step always true
if has_changed part; then run_group part; fi
"""


class Steps(unittest.TestCase):
    def setUp(self):
        scratch = tempfile.TemporaryDirectory()
        self.addCleanup(scratch.cleanup)
        self.root = Path(scratch.name)
        self.shell("git init -q && mkdir .ci src && echo one >src/a && git add .").check_returncode()

    def shell(self, script, only=""):
        return subprocess.run(["bash", "-c", script], cwd=self.root, env={**os.environ, "ONLY": only}, text=True, capture_output=True)

    def steps(self, script, only=""):
        return self.shell(f"set -Eeuo pipefail; source '{STEPS}'\n{script}\nsummary none", only)

    def runs_group(self, check="true", only=""):
        return "=== part: first" in self.steps(f"check() {{ {check}; }}{GATE}", only).stdout

    def test_an_error_inside_a_step_fails_the_run_and_later_steps_still_run(self):
        for script in ["step one check; step two true", "lane() { step one check; }; start lane; step two true; finish lane"]:
            for check in ["false; true", "kill -KILL $BASHPID"]:
                done = self.steps(f"check() {{ {check}; }}; {script}")
                self.assertEqual((done.returncode, done.stdout.splitlines()[-1]), (1, "1 passed, 1 failed"), done)

    def test_a_run_of_no_step_fails(self):
        self.assertEqual(self.steps("step one true", only="other").returncode, 1)

    def test_a_group_runs_once_after_each_change_of_its_files(self):
        for change in ["true", "echo two >src/a", "touch 'src/b c'", "mv src/a src/d", "rm src/d"]:
            self.shell(change).check_returncode()
            self.assertTrue(self.runs_group(), change)
            self.shell("touch other src/README.md && git add .").check_returncode()
            self.assertFalse(self.runs_group(), change)

    def test_a_group_of_folders_with_one_parent_has_their_files(self):
        self.shell("mkdir -p benches/{a,b} && touch benches/a/f && git add .").check_returncode()
        done = self.steps("define_group part benches/{a,b}; hash_of part; echo more >benches/a/f; hash_of part")
        self.assertNotEqual(*done.stdout.splitlines()[:2])

    def test_a_group_without_files_fails_the_run(self):
        done = self.steps("define_group part moved; step one true")
        self.assertEqual((done.returncode, done.stderr), (1, "the group part has no files: moved\n"))

    def test_a_group_runs_again_unless_all_of_it_has_passed(self):
        for how in [{"check": "false"}, {"check": "return 77"}, {"only": "first"}, {"check": "echo more >>src/a"}, {}]:
            self.assertTrue(self.runs_group(**how), how)

    def test_the_summary_names_what_was_left_out(self):
        script = "check() { true; }" + GATE
        self.assertIn(": 1\n  long\n", self.steps(script).stdout)
        self.assertIn(": 3\n  part: first\n  part: second\n  long\n", self.steps(script).stdout)

    def test_a_part_runs_its_own_steps_and_notes_no_other_group(self):
        script = "check() { true; }" + GATE.split("leave_out")[0] + "chosen_part=a; step all true; in_parts=b full; "
        done = self.steps(script + "lane() { step own true; }; in_parts='b a' start lane; finish lane")
        self.assertEqual(re.findall("^=== (.*)", done.stdout, re.MULTILINE), ["all", "own", "summary"])
        self.assertTrue(self.runs_group())

    def test_the_parts_together_are_the_full_run(self):
        run = STEPS.with_name("run")
        parts = re.search(r"^readonly PARTS=\((.*)\)", run.read_text(), re.MULTILINE)[1].split()
        whole = subprocess.check_output([run, "list"], text=True).splitlines()
        each = [subprocess.check_output([run, "list", part], text=True).splitlines() for part in parts]
        names = [name for steps in each for name in steps]
        self.assertEqual(set(names), set(whole))
        repeated = {name for name in names if names.count(name) > 1 and not name.startswith("build ")}
        self.assertEqual(repeated, {"toolchain", "system packages"})


if __name__ == "__main__":
    unittest.main()
