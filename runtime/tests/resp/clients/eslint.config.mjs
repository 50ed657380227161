import eslint from "@eslint/js";

const globals = ["Buffer", "URL", "console", "performance", "process", "setTimeout"];

export default [
  eslint.configs.recommended,
  { languageOptions: { globals: Object.fromEntries(globals.map((name) => [name, "readonly"])) } },
];
