"""Runs the tests in this directory, and prints a summary in the format of Node's test runner for `./test`."""

import faulthandler
import sys
import unittest
from pathlib import Path

faulthandler.dump_traceback_later(600, exit=True)  # seconds after which the tests count as hung
tests = unittest.defaultTestLoader.discover(str(Path(__file__).parent))
result = unittest.TextTestRunner(stream=sys.stdout, verbosity=2).run(tests)
failed = len(result.failures) + len(result.errors)
print(f"# pass {max(result.testsRun - failed, 0)}\n# fail {failed}")
sys.exit(0 if result.wasSuccessful() and result.testsRun > 0 else 1)
