"""Compares two source folders of the Python package: `signatures.py RELEASED CURRENT`.

Fails if a name, a base class, a parameter, a default or an accepted text is gone, or if a call needs a new argument. It
reads the stubs of the native module, which `.ci/python` checks against that module.
"""

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

NEEDS = " needs "


def name_of(node: ast.stmt) -> str:
    match node:
        case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
            return node.name
        case ast.AnnAssign(target=ast.Name(name)) | ast.Assign(targets=[ast.Name(name)]):
            return name
    return ""


def is_public(name: str) -> bool:
    return name != "" and (not name.startswith("_") or name.endswith("__") and name != "__slots__")


class Package:
    def __init__(self, folder: str) -> None:
        self.modules = {file.stem: ast.parse(file.read_text()).body for file in Path(folder).glob("*.py*")}
        self.defined = {name_of(node): node for body in self.modules.values() for node in body}

    def lineage(self, own: ast.ClassDef) -> Iterator[ast.ClassDef]:
        """Yields the base classes in the package, and then the class."""
        for base in own.bases:
            if isinstance(found := self.defined.get(ast.unparse(base)), ast.ClassDef):
                yield from self.lineage(found)
        yield own

    def accepted(self, annotation: ast.AST | None) -> Iterator[str]:
        """Yields the literal texts of a type, and the options of an unpacked dictionary."""
        for node in ast.walk(annotation) if annotation else ():
            match node:
                case ast.Constant(str(text)):
                    yield repr(text)
                case ast.Name(name) if name.startswith("_"):
                    found = self.defined.get(name)
                    if isinstance(found, ast.AnnAssign):
                        yield from self.accepted(found.value)
                    for each in self.lineage(found) if isinstance(found, ast.ClassDef) else ():
                        for option in each.body:
                            if isinstance(option, ast.AnnAssign):
                                yield name_of(option)
                                yield from (f"{name_of(option)}={it}" for it in self.accepted(option.annotation))

    def of_function(self, path: str, function: ast.FunctionDef | ast.AsyncFunctionDef) -> Iterator[str]:
        kinds = sorted({"property", "staticmethod", "classmethod"} & set(map(ast.unparse, function.decorator_list)))
        yield f"{path} is {type(function).__name__} {kinds}"
        given = function.args
        positional = given.posonlyargs + given.args
        defaults = [None] * (len(positional) - len(given.defaults)) + given.defaults + given.kw_defaults
        for at, (each, default) in enumerate(zip(positional + given.kwonlyargs, defaults, strict=True)):
            if each in positional:
                yield f"{path} has as parameter {at}: {each.arg}"
            if each not in given.posonlyargs:
                yield f"{path} takes {each.arg}"
            yield f"{path} has the default {each.arg}={ast.unparse(default)}" if default else path + NEEDS + each.arg
            yield from (f"{path} takes {each.arg}={it}" for it in self.accepted(each.annotation))
        if given.vararg:
            yield f"{path} takes any number of arguments"
        if given.kwarg:
            yield from (f"{path} takes {it}" for it in self.accepted(given.kwarg.annotation))

    def of_class(self, path: str, own: ast.ClassDef) -> Iterator[str]:
        lineage = list(self.lineage(own))
        yield from (f"{path} is a {base}" for each in lineage for base in map(ast.unparse, each.bases))
        members = [member for each in lineage for member in each.body if is_public(name_of(member))]
        # A pattern of `match` takes the fields of an event by their position.
        fields = [name_of(member) for member in members if isinstance(member, ast.AnnAssign)]
        yield from (f"{path} has as field {at}: {name}" for at, name in enumerate(fields))
        for member in members:
            yield from self.of(path, member)

    def of(self, owner: str, node: ast.stmt) -> Iterator[str]:
        yield (path := f"{owner}.{name_of(node)}")
        match node:
            case ast.ClassDef():
                yield from self.of_class(path, node)
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                yield from self.of_function(path, node)
            case ast.Assign(targets=[ast.Name("__all__")]):
                yield from (f"{path} has {it}" for it in self.accepted(node.value))

    def facts(self) -> Iterator[str]:
        for module, body in self.modules.items():
            for node in body:
                if is_public(name_of(node)):
                    yield from self.of(module, node)


def main() -> None:
    released, current = (set(Package(folder).facts()) for folder in sys.argv[1:])
    assert "_native.BaseEngine.serve takes secret" in released, "the stubs have an unknown form"
    gone = [f"no longer: {fact}" for fact in released - current if NEEDS not in fact]
    needed = [f"now: {fact}" for fact in current - released if NEEDS in fact and fact.split()[0] in released]
    sys.exit("\n".join(sorted(gone + needed)) or 0)


if __name__ == "__main__":
    main()
