const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  {
    rules: { eqeqeq: ["error", "smart"], "no-eval": "error", "no-implied-eval": "error", "no-var": "error", "prefer-const": "error" },
  },
  {
    files: ["internal/**"],
    languageOptions: { globals: globals.browser },
    rules: {
      "no-restricted-properties": [
        "error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property, message: "Users' text must stay text: use textContent." })),
      ],
    },
  },
  { files: ["test/**"], languageOptions: { sourceType: "commonjs", globals: globals.node } },
  // These also have functions that run in the browser.
  { files: ["test/hosts/fixtures/chromium/testdata/**"], languageOptions: { globals: globals.browser } },
];
