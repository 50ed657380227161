// Fails early in a bundle, which omits the native module. Entry points load this file first, and it has no imports,
// because some bundles cannot even load Node's built-in modules.

// In a bundle the file name differs, and in an ES module bundle it is undefined.
if (typeof __filename === "undefined" || !__filename.endsWith("bundle-check.js")) {
  throw new Error(
    "headcount cannot be bundled, because it has a native module: mark the package as external (`--external:headcount` for esbuild, `externals` for webpack), and install it where the server runs",
  );
}
export {};
