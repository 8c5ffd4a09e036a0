// Paths are relative to the repository's root, where `run` starts eslint.
import js from '@eslint/js';
import globals from 'globals';

export default [
  js.configs.recommended,
  { ignores: ['dashboard/**'], languageOptions: { globals: globals.node } },
  // The dashboard's tests hand functions to the browser.
  { files: ['dashboard/**', 'tests/system/dashboard/**'], languageOptions: { globals: globals.browser } },
];
