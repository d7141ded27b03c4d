import js from '@eslint/js';
import globals from 'globals';
import typescript from 'typescript-eslint';

export default [
  { ignores: ['dist', 'test/libraries/prisma/client'] },
  js.configs.recommended,
  { languageOptions: { globals: globals.node } },
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ['**/*.ts'] })),
  {
    files: ['src/**'],
    rules: { 'no-restricted-syntax': ['error', { selector: '[name="setImmediate"]', message: 'Use src/support/timers.ts.' }] },
  },
];
