"""Finishes the imports of the package, which a program may have made lazy with `-X lazy_imports=all`.

Otherwise a release could be the first use of a name. Its import fails in a finalizer at the exit, and a signal handler
could interrupt it in code that must not fail.
"""

import sys

# Only a program that runs a loop reaches this name, and it has imported the module by then.
_LEFT_LAZY = "asyncio"


def finish_imports() -> None:
    """Reads each name of each module of the package, which may import further ones."""
    finished: set[str] = set()
    while modules := {name for name in sys.modules.copy() if name.partition(".")[0] == "everlock"} - finished:
        finished |= modules
        for module in map(sys.modules.__getitem__, sorted(modules)):
            for name in vars(module).copy():
                if name != _LEFT_LAZY:
                    getattr(module, name)
