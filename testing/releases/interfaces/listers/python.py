"""Prints the public items of the Python package in a folder, with one promise on each line.

griffe reads the source. Its own comparison is not used, since that ignores annotations and `async`.
"""

import sys
from collections.abc import Iterator

from griffe import Alias, Attribute, Class, Expr, ExprBinOp, ExprName, Function, Object, ParameterKind, load

# Only the package calls these constructors.
INTERNAL = {f"{name}.__init__" for name in ("Held", "Holder", "ListedLock", "Lock", "Once", "RwLock", "Status")}
# Public functions return these classes, which are not exported.
RETURNED = ["_once.Once"]


def main() -> None:
    package = load("everlock", search_paths=sys.argv[1:], try_relative_path=False, allow_inspection=False)
    for path in [*map(str, package.exports or []), *RETURNED]:
        print(*promises(path.rpartition(".")[2], package[path]), sep="\n")


def promises(name: str, member: Object | Alias) -> Iterator[str]:
    item = member.final_target if isinstance(member, Alias) else member
    if isinstance(item, Class):
        yield f"{name}: class"
        yield from (f"{name}: is a {base}" for ancestor in [item, *item.mro()] for base in ancestor.bases)
        if "dataclass" in item.labels:
            yield f"{name}: is a dataclass"
        for key, child in item.all_members.items():
            if not child.is_private and key != "__slots__" and f"{name}.{key}" not in INTERNAL:
                yield from promises(f"{name}.{key}", child)
    elif isinstance(item, Function):
        for function in item.overloads or [item]:
            yield from (f"{name}: {line}" for line in signature(function))
    elif isinstance(item, Attribute):
        yield f"{name}: attribute of type {item.annotation}"
        if "writable" in item.labels:
            yield f"{name}: is writable"
    else:
        raise TypeError(f"{name} is a {item.kind.value}, which can't be listed")


def signature(function: Function) -> Iterator[str]:
    """A new optional parameter only adds lines, unless it moves another one."""
    kind = " ".join([*sorted(function.labels & {"async", "classmethod", "staticmethod"}), "def"])
    parameters = [it for it in function.parameters if it.name not in ("self", "cls")]
    yield f"{kind}({', '.join(it.name for it in parameters if it.required)}) -> {function.returns}"
    for position, parameter in enumerate(parameters, 1):
        name = parameter.name
        if parameter.kind in (ParameterKind.var_positional, ParameterKind.var_keyword):
            name = "*args" if parameter.kind is ParameterKind.var_positional else "**kwargs"
        elif not parameter.required:
            yield f"{name} defaults to {parameter.default}"
        if parameter.kind in (ParameterKind.positional_only, ParameterKind.positional_or_keyword):
            yield f"{name} has position {position}"
        if parameter.kind in (ParameterKind.keyword_only, ParameterKind.positional_or_keyword):
            yield f"{name} is a keyword"
        yield from (f"{name} takes {it}" for it in alternatives(parameter.annotation, function.package))


def alternatives(annotation: Expr | str | None, package: Object) -> list[str]:
    """The members of a union, also behind the package's type aliases."""
    if isinstance(annotation, ExprBinOp):
        return alternatives(annotation.left, package) + alternatives(annotation.right, package)
    if isinstance(annotation, ExprName) and annotation.canonical_path.startswith("everlock."):
        target = package[annotation.canonical_path.removeprefix("everlock.")]
        if target.is_attribute:
            return alternatives(target.value, package)
    return [str(annotation)]


if __name__ == "__main__":
    main()
