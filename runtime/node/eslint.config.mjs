import eslint from "@eslint/js";
import typescript from "typescript-eslint";

const globals = (...names) => ({ globals: Object.fromEntries(names.map((name) => [name, "readonly"])) });

const TIMERS = "setTimeout clearTimeout setInterval clearInterval setImmediate queueMicrotask performance".split(" ");
const message = "Use lib/timers.ts.";

export default typescript.config(
  { ignores: ["dist/", "native/"] },
  eslint.configs.recommended,
  {
    files: ["lib/**/*.ts"],
    extends: [typescript.configs.strictTypeChecked],
    languageOptions: { parserOptions: { projectService: true } },
    rules: { "@typescript-eslint/no-confusing-void-expression": ["error", { ignoreArrowShorthand: true }] },
  },
  {
    // Fake timers must not affect the package. The exceptions set a room's own timers, which Colyseus clears.
    files: ["lib/**/*.ts"],
    ignores: ["lib/timers.ts", "lib/colyseus/durable/{internals/*,snapshot/index}.ts"],
    rules: {
      "no-restricted-globals": ["error", ...TIMERS.map((name) => ({ name, message }))],
      "no-restricted-imports": ["error", { patterns: [{ regex: "^(node:)?(timers|perf_hooks)", message }] }],
      "no-restricted-properties": [
        "error",
        { object: "Date", property: "now", message },
        { object: "process", property: "nextTick", message },
      ],
    },
  },
  {
    // Colyseus' own interfaces are written so.
    files: ["lib/colyseus/*.ts", "lib/colyseus/{driver,presence}/*.ts"],
    rules: {
      "@typescript-eslint/no-misused-promises": ["error", { checksVoidReturn: { inheritedMethods: false } }],
      "@typescript-eslint/no-unsafe-function-type": "off",
    },
  },
  {
    files: ["bin/**/*.js"],
    languageOptions: { sourceType: "commonjs", ...globals("__dirname", "process", "require") },
  },
  {
    files: ["other/dashboard/*.js"],
    languageOptions: globals(
      "AbortSignal",
      "Intl",
      "document",
      "fetch",
      "performance",
      "sessionStorage",
      "setTimeout",
      "TextEncoder",
      "location",
      "window",
    ),
  },
  {
    files: ["bench/**/*.mjs", "other/node/**/*.mjs", "other/node/start", "test/**/*.mjs"],
    languageOptions: globals(
      "AbortController",
      "Atomics",
      "Buffer",
      "SharedArrayBuffer",
      "URL",
      "console",
      "performance",
      "process",
      "setTimeout",
    ),
  },
);
