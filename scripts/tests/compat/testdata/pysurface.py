"""Prints what a program may rely on in the package fencepost, one fact a line."""

import ast
import importlib
import inspect
import os
import pkgutil
import textwrap
from collections.abc import Callable, Iterator
from types import ModuleType

import fencepost

PROTOCOLS = {"__enter__", "__exit__", "__aenter__", "__aexit__", "__iter__", "__next__", "__aiter__", "__anext__"}


def function_facts(path: str, function: Callable[..., object]) -> Iterator[str]:
    yield f"{path} is {'awaited' if inspect.iscoroutinefunction(function) else 'called'}"
    required = []
    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            yield f"{path} takes {parameter.kind.description} arguments"
            continue
        if parameter.kind != parameter.KEYWORD_ONLY:
            yield f"{path} takes {parameter.name} at position {position}"
        if parameter.kind != parameter.POSITIONAL_ONLY:
            yield f"{path} takes {parameter.name} by name"
        if parameter.default is parameter.empty:
            required.append(parameter.name)
        else:
            yield f"{path} has the default {parameter.name}={parameter.default!r}"
    yield f"{path} requires only {required}"


def instance_attributes(cls: type) -> Iterator[str]:
    """Yields the fields of a dataclass, and the names that methods assign to self."""
    yield from inspect.get_annotations(cls)
    for method in vars(cls).values():
        if inspect.isfunction(method) and method.__code__.co_filename.startswith(os.path.dirname(fencepost.__file__)):
            for node in ast.walk(ast.parse(textwrap.dedent(inspect.getsource(method)))):
                if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self":
                    yield node.attr


def class_facts(name: str, cls: type) -> Iterator[str]:
    if inspect.isfunction(inspect.getattr_static(cls, "__init__")):
        yield from function_facts(name, cls)
    for base in cls.__mro__:
        if base.__name__ in fencepost.__all__ or base.__module__ == "builtins":
            yield f"{name} is a {base.__name__}"
        for attribute in [*vars(base), *instance_attributes(base)]:
            if attribute in PROTOCOLS:
                yield f"{name} has {attribute}"
            elif not attribute.startswith("_"):
                yield f"{name} has {attribute}"
                if inspect.isfunction(method := getattr(cls, attribute, None)):
                    yield from function_facts(f"{name}.{attribute}", method)


def module_facts(prefix: str, module: ModuleType) -> Iterator[str]:
    for name in module.__all__:
        yield f"{prefix}{name} is exported"
        value = getattr(module, name)
        if inspect.isclass(value):
            yield from class_facts(prefix + name, value)
        elif callable(value):
            yield from function_facts(prefix + name, value)


def package_facts() -> Iterator[str]:
    yield from module_facts("", fencepost)
    for module in pkgutil.iter_modules(getattr(fencepost, "__path__", [])):  # 0.1.0 is a single file
        if not module.name.startswith("_"):
            yield from module_facts(f"{module.name}.", importlib.import_module(f"fencepost.{module.name}"))


if __name__ == "__main__":
    print("\n".join(package_facts()))
