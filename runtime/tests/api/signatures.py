"""Types and signatures in Rust's syntax, without what a user's program cannot depend on."""

from crates import Crate, Item


class Signatures:
    """Formats the types of one crate's file. An item is written with its public name, so it may move freely."""

    def __init__(self, crate: Crate, names: dict[Item, str]) -> None:
        self.crate = crate
        self.names = names
        # The items of our crates that the formatted types refer to.
        self.mentioned: set[Item] = set()

    def name(self, key: int) -> str:
        if item := self.crate.resolve(key):
            self.mentioned.add(item)
            return self.names.get(item, f"_::{item.name}")
        _, crate, *_, name = self.crate.definition(key)
        return name if crate in ("std", "core", "alloc") else f"{crate}::{name}"

    def path(self, path: dict) -> str:
        return self.name(path["id"]) + self.arguments(path["args"])

    def arguments(self, arguments: dict | None) -> str:
        match arguments:
            case None:
                return ""
            case {"parenthesized": {"inputs": inputs, "output": output}}:
                return f"({self.types(inputs)}){self.after(' -> ', output)}"
            case {"angle_bracketed": {"args": args, "constraints": constraints}}:
                return f"<{self.types(args + constraints)}>" if args or constraints else ""
        raise ValueError(f"unknown arguments in rustdoc's JSON: {arguments}")

    def type(self, node: dict) -> str:
        """Formats a type, a generic argument, a bound or a predicate."""
        match node:
            case {"resolved_path": path} | {"trait": path}:
                return self.path(path)
            case {"generic": name} | {"primitive": name} | {"lifetime": name} | {"outlives": name} | {"param": name}:
                return name
            case {"type": inner}:
                return self.type(inner)
            case {"const": {"expr": value}}:
                return value
            case {"tuple": elements}:
                return f"({self.types(elements)})"
            case {"slice": element}:
                return f"[{self.type(element)}]"
            case {"array": {"type": element, "len": length}}:
                return f"[{self.type(element)}; {length}]"
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": is_mutable, "type": target}}:
                return f"&{lifetime + ' ' if lifetime else ''}{'mut ' if is_mutable else ''}{self.type(target)}"
            case {"raw_pointer": {"is_mutable": is_mutable, "type": target}}:
                return f"*{'mut' if is_mutable else 'const'} {self.type(target)}"
            case {"function_pointer": {"sig": signature}}:
                return f"fn{self.signature(signature)}"
            case {"impl_trait": bounds}:
                return self.bounds("impl ", bounds)
            case {"dyn_trait": {"traits": traits, "lifetime": lifetime}}:
                return self.bounds("dyn ", traits) + (f" + {lifetime}" if lifetime else "")
            case {"qualified_path": {"self_type": owner, "name": name, "args": args}}:
                return f"{self.type(owner)}::{name}{self.arguments(args)}"
            case {"name": name, "binding": {"equality": value}}:
                return f"{name} = {self.type(value)}"
            case {"name": name, "binding": {"constraint": bounds}}:
                return name + self.bounds(": ", bounds)
            case {"trait_bound": {"trait": trait, "modifier": modifier}}:
                return ("?" if modifier == "maybe" else "") + self.path(trait)
            case {"use": captures}:
                return f"use<{self.types(captures)}>"
            case {"bound_predicate": {"type": bounded, "bounds": bounds}}:
                return self.type(bounded) + self.bounds(": ", bounds)
            case {"lifetime_predicate": {"lifetime": lifetime, "outlives": others}}:
                return f"{lifetime}: {' + '.join(others)}"
        raise ValueError(f"unknown type in rustdoc's JSON: {node}")

    def types(self, nodes: list[dict]) -> str:
        return ", ".join(map(self.type, nodes))

    def after(self, prefix: str, node: dict | None) -> str:
        return prefix + self.type(node) if node else ""

    def bounds(self, prefix: str, bounds: list[dict]) -> str:
        return prefix + " + ".join(sorted(map(self.type, bounds))) if bounds else ""

    def signature(self, signature: dict) -> str:
        inputs = (("self: " if name == "self" else "") + self.type(node) for name, node in signature["inputs"])
        return f"({', '.join(inputs)}){self.after(' -> ', signature['output'])}"

    def generic(self, generics: dict, rest: str = "") -> str:
        """Puts the generic parameters before `rest`, and the `where` clause after it."""
        parameters = []
        for parameter in generics["params"]:
            name = parameter["name"]
            match parameter["kind"]:
                case {"type": {"is_synthetic": False, "bounds": bounds, "default": default}}:
                    parameters.append(name + self.bounds(": ", bounds) + self.after(" = ", default))
                case {"lifetime": {"outlives": others}}:
                    parameters.append(f"{name}: {' + '.join(others)}" if others else name)
                case {"const": {"type": node}}:
                    parameters.append(f"const {name}: {self.type(node)}")
        predicates = ", ".join(sorted(map(self.type, generics["where_predicates"])))
        return (f"<{', '.join(parameters)}>" if parameters else "") + rest + (predicates and f" where {predicates}")
