"""rustdoc's JSON of several crates, with references resolved across them."""

import json
from collections.abc import Iterator
from pathlib import Path


class Crates:
    """The crates whose JSON files are in a directory."""

    def __init__(self, directory: Path) -> None:
        self.by_name = {file.stem: Crate(self, file) for file in sorted(directory.glob("*.json"))}
        self.by_definition = {
            crate.definition(key): item
            for crate in self.by_name.values()
            for key, item in crate.items.items()
            if str(key) in crate.paths
        }

    def impls(self) -> Iterator["Item"]:
        """All `impl` blocks, without the copies that rustdoc makes of a blanket one for each type."""
        for crate in self.by_name.values():
            yield from (item for item in crate.items.values() if item.kind == "impl" and not item["blanket_impl"])


class Crate:
    def __init__(self, crates: Crates, file: Path) -> None:
        document = json.loads(file.read_bytes())
        self.crates = crates
        self.paths = document["paths"]
        self.items = {item["id"]: Item(self, item) for item in document["index"].values() if item["crate_id"] == 0}
        self.root = self.items[document["root"]]

    def definition(self, key: int) -> tuple[str, ...]:
        """An item's kind, followed by the path of its definition, which is the same in every crate's file."""
        summary = self.paths[str(key)]
        return summary["kind"], *summary["path"]

    def resolve(self, key: int) -> "Item | None":
        """The item that an id of this crate's file refers to, unless it belongs to a third-party crate."""
        return self.items.get(key) or self.crates.by_definition.get(self.definition(key))


class Item:
    """A module, type, field, function or other item. Indexing reads the properties of its kind."""

    def __init__(self, crate: Crate, item: dict) -> None:
        self.crate = crate
        self.name = item["name"]
        [(self.kind, self.inner)] = item["inner"].items()
        self.is_exhaustive = "non_exhaustive" not in item["attrs"]
        self.is_hidden = "doc(hidden)" in str(item["attrs"])
        # Former names are hidden too, but released programs use them.
        self.is_internal = self.is_hidden and not (item["docs"] or "").lstrip().startswith("The former name")

    def __getitem__(self, name: str):
        return self.inner[name]

    def children(self, name: str) -> list["Item"]:
        return [self.crate.items[key] for key in self[name]]
