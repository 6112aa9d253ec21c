"""Fail if modules import each other in a cycle, also inside functions or under TYPE_CHECKING.

import-linter's `acyclic_siblings` contract is a different rule: it treats a folder as one unit.
"""

from __future__ import annotations

import graphlib
import sys

import grimp

DESCRIPTORS = {
    "ssgovern.capability",
    "ssgovern.cli.components",
    "ssgovern.server.components",
    "ssgovern_sim.components",
    "ssgovern.server.api.http.console.extensions",
}
"""These modules state the types of components that their importers define. Only their imports at
run time count.
"""


def main() -> None:
    packages = "ssgovern", "ssgovern_sim"
    graph = grimp.build_graph(*packages, cache_dir=None)
    at_run_time = grimp.build_graph(*packages, cache_dir=None, exclude_type_checking_imports=True)
    for module in DESCRIPTORS:
        real = at_run_time.find_modules_directly_imported_by(module)
        for imported in graph.find_modules_directly_imported_by(module) - real:
            graph.remove_import(importer=module, imported=imported)
    # grimp sees only .py files, so a package that imports its extension module seems to import
    # itself.
    importers = {
        module: sorted(graph.find_modules_that_directly_import(module) - {module})
        for module in sorted(graph.modules)
    }
    try:
        graphlib.TopologicalSorter(importers).prepare()
    except graphlib.CycleError as error:
        sys.exit("import cycle:\n    " + "\n    imports ".join(error.args[1]))


if __name__ == "__main__":
    main()
