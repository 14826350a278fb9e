import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["**/vendor/**"] },
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: "error",
      "no-var": "error",
      "prefer-const": "error",
      "no-implied-eval": "error",
      "no-restricted-properties": [
        "error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property, message: "Do not render text as HTML." })),
      ],
      // This rule does not see components that are used in templates; tsc reports unused names instead.
      "no-unused-vars": "off",
    },
  },
  { files: ["compat-tests/**"], languageOptions: { globals: globals.node } },
];
