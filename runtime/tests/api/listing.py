"""The public API as lines of the form `PATH: FACT`.

A compatible addition only adds lines. An addition that breaks programs, such as a variant of an exhaustive enum or a
required method, changes a line that lists all of them.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from crates import Crates, Item
from signatures import Signatures

# rustdoc lists these, but a stable compiler does not let a program name them.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


class Listing:
    """What the `public` crates export, wherever it is defined.

    An item with several paths is listed under the one in `released_paths`, so it can be renamed if its former name
    remains. A type that no path exports, but that a signature has, is listed as `_::Name`, and stays under that
    name if it is exported later.
    """

    def __init__(self, crates: Crates, public: list[str], released_paths: set[str], released_modules: set[str]) -> None:
        self.released_paths = released_paths
        self.released_modules = released_modules
        self.names: dict[Item, str] = {}
        self.unexported: set[Item] = set()
        self.formats = {crate: Signatures(crate, self.names) for crate in crates.by_name.values()}
        self.lines: dict[str, set[str]] = {}
        self.impls: dict[Item, list[Item]] = defaultdict(list)
        for impl in crates.impls():
            paths = (impl["for"].get("resolved_path"), impl["trait"])
            owners = [impl.crate.resolve(path["id"]) for path in paths if path]
            # `impl From<Ours> for String` belongs to its argument.
            for owner in [it for it in owners if it][:1] or self.mentioned_by(impl):
                self.impls[owner].append(impl)
        for name in public:
            self.lines[name] = set(self.crate(crates.by_name[name].root))

    def crate(self, root: Item) -> Iterator[str]:
        earlier = set(self.names)
        exports = sorted(self.exports(root, root.name, is_hidden=False), key=self.preference)
        for path, item, is_hidden in exports:
            if isinstance(item, Item) and (not is_hidden or path in self.released_paths):
                was_unexported = path not in self.released_paths and f"_::{item.name}" in self.released_paths
                self.names.setdefault(item, f"_::{item.name}" if was_unexported else path)
        for path, item, is_hidden in exports:
            if isinstance(item, str) and not is_hidden:
                yield f"{path}: use {item}"
            elif self.names.get(item, path) != path:
                yield f"{path}: use {self.names[item]}"

        # Listing an item can reveal unexported types, whose methods and traits a program can use too.
        while True:
            owners = [(item, path) for item, path in self.names.items() if item not in earlier]
            lines = [line for item, path in owners for line in self.item(item, path)]
            unexported = {item for it in self.formats.values() for item in it.mentioned} - self.names.keys()
            if not unexported:
                yield from lines
                return
            self.unexported |= unexported
            self.names.update({item: f"_::{item.name}" for item in unexported})

    def preference(self, export: tuple) -> tuple:
        path, _, is_hidden = export
        return path not in self.released_paths, is_hidden, path.count("::"), path

    def exports(self, module: Item, prefix: str, is_hidden: bool) -> Iterator[tuple[str, Item | str, bool]]:
        """Each path below a module, its item or the name of a third-party one, and whether the path is hidden."""
        for child in module.children("items"):
            item, name = child, child.name
            if child.kind == "use":
                item, name = child.crate.resolve(child["id"]), child["name"]
                if child["is_glob"]:
                    yield from self.exports(item, prefix, is_hidden or child.is_internal)
                    continue
            path = f"{prefix}::{name}{'!' if item and item.kind == 'macro' else ''}"
            hides = is_hidden or child.is_internal or bool(item and item.is_internal)
            yield path, item or self.formats[child.crate].name(child["id"]), hides
            if item and item.kind == "module" and (not hides or path in self.released_modules):
                yield from self.exports(item, path, hides)

    def item(self, item: Item, path: str) -> Iterator[str]:
        yield f"{path}: {self.declaration(item)}"
        match item.kind:
            case "struct" | "variant":
                yield from self.fields(item, path)
            case "enum":
                variants = item.children("variants")
                if item in self.unexported:
                    self.unexported.update(variants)
                yield from self.members(variants, path)
                if item.is_exhaustive and item not in self.unexported:
                    yield f"{path}: has only the variants [{names_of(variants)}]"
            case "trait":
                members = item.children("items")
                yield from self.members(members, path)
                if item not in self.unexported:
                    yield f"{path}: requires only [{names_of(filter(is_required, members))}]"
                if item["is_dyn_compatible"]:
                    yield f"{path}: is dyn compatible"
            case "function" if item["header"]["is_const"]:
                yield f"{path}: is const"
        for impl in self.impls[item]:
            yield from self.impl(impl, path)

    def members(self, members: list[Item], owner: str) -> Iterator[str]:
        for member in members:
            path = f"{owner}{'.' if member.kind == 'struct_field' else '::'}{member.name}"
            if not member.is_internal or path in self.released_paths:
                yield from self.item(member, path)

    def fields(self, item: Item, path: str) -> Iterator[str]:
        match item["kind"]:
            case {"tuple": keys}:
                shape, has_private = "has only the fields ({})", None in keys
            case {"plain": named} | {"struct": named}:
                keys = named["fields"]
                shape, has_private = "has only the fields [{}]", named["has_stripped_fields"]
            case _:
                keys = []
                shape, has_private = "has no fields", False
        fields = [item.crate.items[key] for key in keys if key is not None]
        yield from self.members(fields, path)
        if item.is_exhaustive and item not in self.unexported and not has_private:
            yield f"{path}: {shape.format(names_of(fields))}"

    def impl(self, impl: Item, path: str) -> Iterator[str]:
        if impl.is_internal or impl["is_negative"]:
            return
        formats = self.formats[impl.crate]
        members = impl.children("items")
        if not impl["trait"]:
            header = impl_header(impl, formats)
            suffix = "" if header == f"impl {path}" else f" in {header}"
            yield from (line + suffix for line in self.members(members, path))
        elif self.mentioned_by(impl) <= self.names.keys() and formats.name(impl["trait"]["id"]) not in UNSTABLE_TRAITS:
            types = sorted(
                f"; type {it.name} = {formats.type(it['type'])}" for it in members if it.kind == "assoc_type"
            )
            yield f"{path}: {impl_header(impl, formats).removesuffix(f' for {path}')}{''.join(types)}"

    def mentioned_by(self, impl: Item) -> set[Item]:
        formats = Signatures(impl.crate, self.names)
        impl_header(impl, formats)
        return formats.mentioned

    def declaration(self, item: Item) -> str:
        formats = self.formats[item.crate]
        match item.kind:
            case "module" | "variant":
                return item.kind
            case "macro":
                return " ".join(item.inner.split())
            case "struct" | "enum":
                return item.kind + formats.generic(item["generics"])
            case "trait" | "assoc_type":
                keyword = "type" if item.kind == "assoc_type" else "unsafe trait" if item["is_unsafe"] else "trait"
                return keyword + formats.generic(item["generics"], formats.bounds(": ", item["bounds"]))
            case "type_alias":
                return "type" + formats.generic(item["generics"], formats.after(" = ", item["type"]))
            case "struct_field":
                return formats.type(item.inner)
            case "constant" | "assoc_const":
                return f"const {formats.type(item['type'])}"
            case "static":
                return f"static {formats.type(item['type'])}"
            case "function":
                qualifiers = "".join(f"{it} " for it in ("async", "unsafe") if item["header"][f"is_{it}"])
                return f"{qualifiers}fn{formats.generic(item['generics'], formats.signature(item['sig']))}"
        raise ValueError(f"unknown kind of item in rustdoc's JSON: {item.kind} {item.name}")


def impl_header(impl: Item, formats: Signatures) -> str:
    trait = f" {formats.path(impl['trait'])} for" if impl["trait"] else ""
    return "impl" + formats.generic(impl["generics"], f"{trait} {formats.type(impl['for'])}")


def is_required(member: Item) -> bool:
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
    return not member[default[member.kind]]


def names_of(items: Iterable[Item]) -> str:
    return ", ".join(sorted(item.name for item in items))
