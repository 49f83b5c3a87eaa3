import js from "@eslint/js";
import globals from "globals";
import typescript from "typescript-eslint";

export default [
  js.configs.recommended,
  ...typescript.configs.recommended,
  // The last pattern is for scripts without an extension. The browser tests have code for Node and for the page in one file.
  { files: ["**/*.{js,mjs,cjs,jsx,ts,mts,cts,tsx}", "**/!(*.*)"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
