// Fails early in a bundle, which omits the native module. Entry points load this file first, and it has no imports,
// because some bundles cannot even load Node's built-in modules.

// In a bundle the file name differs, or is undefined. Bun writes the original one into the bundle, where it is right only
// on the machine that built it, but no bundler's substitute for `module` has the search paths of a real one.
if (typeof __filename === "undefined" || !__filename.endsWith("bundle-check.js") || !("paths" in module)) {
  throw new Error(
    'headcount cannot be bundled, because it has a native module: mark the package as external, and install it where the server runs. Use `--external:headcount` for esbuild, `--external headcount` for Bun, and `externals: /^headcount(\\/|$)/` with `externalsType: "commonjs"` for webpack',
  );
}
export {};
