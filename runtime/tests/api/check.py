"""Fails if a crate no longer has something that it has released. See CONTRIBUTING.md."""

import argparse
import sys
from pathlib import Path

from crates import Crates
from listing import Listing

RELEASED = Path(__file__).resolve().parent.parent / "released/api"


def path_of(line: str) -> str:
    return line.partition(": ")[0]


def current_api(json_dir: Path, released: dict[str, set[str]]) -> Listing:
    paths = {path_of(line) for lines in released.values() for line in lines if ": use " not in line}
    modules = {path_of(line).rpartition("::")[0] for lines in released.values() for line in lines}
    return Listing(Crates(json_dir), list(released), paths, modules)


def report(missing: set[str], added: set[str]) -> None:
    """Prints each missing line, and what has taken its place."""
    paths = set(map(path_of, missing))
    changes = [(path_of(line), 0, f"- {line}") for line in missing]
    changes += [(path_of(line), 1, f"+ {line}") for line in added if path_of(line) in paths]
    for *_, text in sorted(changes):
        print(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("json_dir", type=Path, help="the directory that rustdoc-json has written")
    parser.add_argument("crates", nargs="+", help="the public crates, each after its dependencies")
    parser.add_argument("--released", type=Path, default=RELEASED, help="the directory of the released listings")
    parser.add_argument("--freeze", action="store_true", help="if the check passes, list the current API as released")
    args = parser.parse_args()

    files = {crate: args.released / f"{crate}.txt" for crate in args.crates}
    released = {crate: set(file.read_text().splitlines()) for crate, file in files.items()}
    listing = current_api(args.json_dir, released)
    current = listing.lines
    # An unexported type is listed with the first crate that mentions it, which may change.
    before, after = set().union(*released.values()), set().union(*current.values())
    if missing := before - after:
        report(missing, after - before)
        sys.exit(
            f"error: {len(missing)} lines of the released API no longer hold; see Compatibility in CONTRIBUTING.md"
        )
    unnamed = sorted(it.name for it in listing.unexported if it.kind != "variant" and not it.is_internal)
    if unnamed:
        sys.exit(f"error: public signatures have types that no program can name; export them: {', '.join(unnamed)}")
    print(f"all {len(before)} lines of the released API hold, and {len(after - before)} are new")
    if args.freeze:
        for crate, file in files.items():
            file.write_text("".join(f"{line}\n" for line in sorted(current[crate], key=lambda it: (path_of(it), it))))


if __name__ == "__main__":
    main()
