"""Changes an internal crate, and runs the check on a public crate that only re-exports it."""

import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).resolve().parent

# Each case is a module: its released code, a text in that code, and what replaces the text.
METHOD = "pub struct S; impl S { pub fn f(&self, a: u8) -> u16 { 0 } }"
FIELDS = "#[derive(Clone)] #[non_exhaustive] pub struct S { pub a: u8, b: u16 }"
VARIANTS = "#[non_exhaustive] pub enum E { A, B(u8), C { c: u16 } }"
TRAIT = "pub trait T { type A: Clone; fn f(&self) {} }"
UNEXPORTED = "mod m { #[doc(hidden)] pub struct S { pub a: u8 } } pub fn f() -> m::S { todo!() }"

BREAKING = {
    "removed_type": ("pub struct S;", "pub", ""),
    "removed_method": (METHOD, "pub fn", "fn"),
    "parameter": (METHOD, "u8", "i8"),
    "result": (METHOD, "u16", "i16"),
    "receiver": (METHOD, "&self", "&mut self"),
    "now_async": (METHOD, "fn", "async fn"),
    "no_longer_const": ("pub const fn f() {}", "const", ""),
    "bound": ("pub fn f<A>(a: A) where A: Clone {}", "Clone", "Copy"),
    "bound_of_impl": ("pub struct S<A>(A); impl<A> S<A> { pub fn f() {} }", "impl<A>", "impl<A: Copy>"),
    "future_not_send": ("pub trait T { fn f() -> impl Future + Send; }", "+ Send", ""),
    "removed_field": (FIELDS, "pub a", "a"),
    "field_type": (FIELDS, "u8", "i8"),
    "new_field": ("pub struct S { pub a: u8 }", "u8", "u8, pub b: u8"),
    "new_private_field": ("pub struct S { pub a: u8 }", "u8", "u8, b: u8"),
    "removed_derive": (FIELDS, "Clone", ""),
    "not_send": (FIELDS, "u16", "std::rc::Rc<u8>"),
    "removed_conversion": ("pub struct S; impl From<S> for u8 { fn from(_: S) -> Self { 0 } }", "u8", "i8"),
    "removed_blanket_impl": ("pub trait T {} impl<A: Copy> T for A {}", "impl<A: Copy> T for A {}", ""),
    "removed_variant": (VARIANTS, "A,", ""),
    "variant_type": (VARIANTS, "u8", "i8"),
    "new_field_of_variant": (VARIANTS, "u16", "u16, d: u8"),
    "new_variant": ("pub enum E { A }", "A", "A, B"),
    "new_hidden_variant": ("pub enum E { A }", "A", "A, #[doc(hidden)] B"),
    "now_non_exhaustive": ("pub enum E { A }", "pub", "#[non_exhaustive] pub"),
    "new_required_method": (TRAIT, "{}", "{} fn g(&self);"),
    "removed_default": (TRAIT, "{}", ";"),
    "new_supertrait": (TRAIT, "T {", "T: Send {"),
    "associated_type": (TRAIT, "Clone", "Copy"),
    "not_dyn_compatible": (TRAIT, "{}", "{} fn g() {}"),
    "constant": ("pub const C: u8 = 0;", "u8", "i8"),
    "alias": ("pub type A = u8;", "u8", "i8"),
    "former_type_name": ("pub struct S; #[doc(hidden)] pub use S as Old;", "pub use", "use"),
    "former_function_name": ("/** The former name of g. */ #[doc(hidden)] pub fn f() {}", "pub", ""),
    "field_of_unexported_type": (UNEXPORTED, "u8", "i8"),
}

COMPATIBLE = {
    "new_method": (METHOD, "pub fn", "pub fn g() {} pub fn"),
    "parameter_name": (METHOD, "a:", "b:"),
    "now_hidden": (METHOD, "pub fn", "#[doc(hidden)] pub fn"),
    "moved": (METHOD, "pub struct S;", "mod m { pub struct S; } pub use m::S;"),
    "renamed": (METHOD, "pub struct S;", "pub struct New; #[doc(hidden)] pub use New as S;"),
    "alias_in_hidden_module": (
        "pub mod a { pub struct S; } pub mod b { pub use super::a; }",
        "pub mod b",
        "#[doc(hidden)] pub mod b",
    ),
    "new_field": (FIELDS, "b:", "pub c: u8, b:"),
    "new_derive": (FIELDS, "Clone", "Clone, Debug"),
    "new_variant": (VARIANTS, "A,", "A, D,"),
    "new_provided_method": (TRAIT, "{}", "{} fn g(&self) {}"),
    "removed_internal": ("#[doc(hidden)] pub fn f() {}", "pub", ""),
    "new_field_of_unexported_type": (UNEXPORTED, "u8", "u8, b: u8"),
    "now_exported": (UNEXPORTED.replace("S", "U"), "mod m { #[doc(hidden)]", "pub mod m {"),
}


def check(directory: Path, modules: dict[str, str], *flags: str) -> subprocess.CompletedProcess:
    (directory / "internal.rs").write_text("\n".join(f"pub mod {name} {{ {code} }}" for name, code in modules.items()))
    (directory / "public.rs").write_text(f"pub use internal::{{{', '.join(modules)}}};")
    environment = os.environ | {"API_JSON_DIR": str(directory)}
    for command in (
        ["rustc", "internal.rs", "--emit=metadata", "--cap-lints=allow"],
        [HERE / "rustdoc-json", "internal.rs"],
        [HERE / "rustdoc-json", "public.rs", "--extern=internal=libinternal.rmeta"],
    ):
        subprocess.run([*command, "--edition=2024", "--crate-type=lib"], cwd=directory, env=environment, check=True)
    command = [sys.executable, "-B", HERE / "check.py", directory, "public", "--released", directory, *flags]
    return subprocess.run(command, capture_output=True, text=True, check=False)


class Changes(unittest.TestCase):
    def release_and_change(self, cases: dict[str, tuple[str, str, str]]) -> subprocess.CompletedProcess:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (directory / "public.txt").touch()
        release = check(directory, {name: code for name, (code, _, _) in cases.items()}, "--freeze")
        self.assertEqual(release.returncode, 0, release.stderr)
        for code, old, _ in cases.values():
            self.assertIn(old, code)
        return check(directory, {name: code.replace(old, new) for name, (code, old, new) in cases.items()})

    def test_each_breaking_change_is_reported(self) -> None:
        result = self.release_and_change(BREAKING)
        self.assertEqual(result.returncode, 1)
        for name in BREAKING:
            with self.subTest(name):
                self.assertIn("- _::S.a: u8" if "unexported" in name else f"- public::{name}::", result.stdout)

    def test_compatible_changes_pass(self) -> None:
        result = self.release_and_change(COMPATIBLE)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)

    def test_a_type_that_cannot_be_named_is_reported(self) -> None:
        result = self.release_and_change({"leak": (UNEXPORTED, "#[doc(hidden)]", "")})
        self.assertEqual(result.returncode, 1)
        self.assertIn("export them: S", result.stderr)


if __name__ == "__main__":
    unittest.main()
