"""Print the counts of a run of scripts/test.sh, from the reports in its folder.

After `make test` and `make test-rest`, fail unless every test of their stages ran exactly once.
"""

from __future__ import annotations

import json
import sys
from collections import Counter, defaultdict
from pathlib import Path
from xml.etree import ElementTree


def read_reports(folder: Path) -> dict[str, Counter[str]]:
    """Count the outcomes by stage. A run with other libraries counts under its report's name."""
    outcomes: dict[str, Counter[str]] = defaultdict(Counter)
    for report in sorted(folder.glob("*.xml")):
        for case in ElementTree.parse(report).iter("testcase"):
            stage = case.find("properties/property[@name='stage']")
            name = report.stem if stage is None else stage.attrib["value"]
            if case.find("failure") is not None or case.find("error") is not None:
                outcomes[name]["failed"] += 1
            else:
                outcomes[name]["passed" if case.find("skipped") is None else "skipped"] += 1
    return outcomes


def main(folder: Path) -> None:
    outcomes = read_reports(folder)
    if outcomes:
        print(f"==> results; the duration of each test is in {folder}/")
    for name, counts in outcomes.items():
        print(f"    {name}:", ", ".join(f"{n} {outcome}" for outcome, n in counts.most_common()))
    if any(counts["skipped"] for counts in outcomes.values()):
        print("    The reason for each skipped test is printed at the end of its stage.")
    if folder.name not in ("test", "rest"):
        return

    left_out = []
    for name, (target, size) in json.loads((folder / "stages.json").read_text()).items():
        is_due = target == "test" if folder.name == "test" else target.startswith("test-")
        ran, due = outcomes[name].total(), size if is_due else 0
        if ran != due:
            sys.exit(f"==> FAILED: {ran} tests of the stage {name} ran, instead of {due}")
        if target.startswith("test-"):
            left_out.append((target, f"{size} tests"))
    if folder.name == "test":
        print("==> left out; `make test-rest` runs all of these:")
        for target, content in (
            *left_out,
            ("test-java", "the Spring starter"),
            ("test-site", "the manual's site"),
            ("oldest", "the SDK with the oldest libraries"),
        ):
            print(f"    make {target:<17}{content}")
    print("==> left out: other projects' clients and the long trials; `make compat` runs them")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
