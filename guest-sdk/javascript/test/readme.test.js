import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

const root = new URL('../../../', import.meta.url);
const page = readFileSync(new URL('guest-sdk/README.md', root), 'utf8');
const blocks = [...page.matchAll(/<!-- (\S+) -->\n```\w+\n([^]*?)```/g)];

test('the page shows a sink in JavaScript and Rust, and one for PostgreSQL', () => {
  assert.equal(blocks.length, 3);
});

for (const [, path, code] of blocks) {
  test(`the code on the page is that of ${path}`, () => {
    const source = readFileSync(new URL(path, root), 'utf8');
    // On the page, the method is not indented.
    const shown = code.replace(
      /^(?=.)/gm,
      path.endsWith('.js') || path.endsWith('.ts') ? '  ' : '    ',
    );
    assert.ok(code.length > 200 && source.includes(shown), 'they differ');
  });
}
