import js from '@eslint/js';
import globals from 'globals';
import typescript from 'typescript-eslint';

const TO_PROPERTY = 'AssignmentExpression[left.type="MemberExpression"]';
const BUILT_IN = String.raw`/^((Aggregate|Range|Syntax|Type)?Error|(Uint8)?Array|ArrayBuffer|Date|Function|Map|Object|Promise|RegExp|Set)$/`;
const NATIVE_CHECK = 'CallExpression:matches([callee.object.name="types"], [callee.property.name="isError"])';
const WITH_NATIVE_CHECK = `LogicalExpression[operator="||"]:has(${NATIVE_CHECK})`;
const RESTRICTED = [
  {
    selector: `BinaryExpression[operator="instanceof"][right.name=${BUILT_IN}]:not(${WITH_NATIVE_CHECK} *)`,
    message: "Under Jest, this is false for Node's own objects. Use src/support/realms.ts, or `types` of node:util.",
  },
  { selector: '[name="setImmediate"]', message: 'Use src/support/timers.ts.' },
  {
    selector: `${TO_PROPERTY} > :function, ${TO_PROPERTY} > TSAsExpression > :function`,
    message:
      'V8 allocates such a function in the old generation, where it keeps its request alive until a full collection. ' +
      'Assign a bound method or a named function.',
  },
];
const STATUS_LITERAL = {
  selector: String.raw`BinaryExpression[operator=/^[<>=!]/] > Literal[raw=/^[1-5]\d\d$/]`,
  message: 'Use src/http/status.ts.',
};

export default [
  { ignores: ['dist', 'test/libraries/prisma/client'] },
  js.configs.recommended,
  { languageOptions: { globals: globals.node } },
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ['**/*.ts'] })),
  { files: ['src/**'], rules: { 'no-restricted-syntax': ['error', ...RESTRICTED, STATUS_LITERAL] } },
  // These compare the statuses of the package's own errors, or with the database's limits.
  {
    files: ['src/http/{status,problem}.ts', 'src/core/**'],
    rules: { 'no-restricted-syntax': ['error', ...RESTRICTED] },
  },
];
