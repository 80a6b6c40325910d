// The sink is loaded while its component is built. What is thrown then comes as a text of the tool,
// with places in the bundle.

import { SourceMap } from 'node:module';
import { relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const SDK = fileURLToPath(new URL('..', import.meta.url));

/** What was thrown and where, or undefined when the tool says something else. */
export function loadingError(message, map, folder) {
  const called = /unknown imported function: '(?:materialize:sink\/)?([\w:/-]+)@/.exec(message)?.[1];
  if (called) {
    return `the sink uses ${called} while it is loading, but there is no host yet: use it in \`open\` or later`;
  }
  if (message.includes('does not export a "sink" interface')) {
    return 'an `await` at the top level never resolves: move it into `open`';
  }
  const thrown =
    /^Exception while evaluating top-level script\n(?:sink\.js:\d+:\d+ |uncaught exception: )?(.*)/m;
  const reason = thrown.exec(message)?.[1];
  if (reason === undefined) return undefined;
  return `${placeOf(message, new SourceMap(map), folder)}the sink threw while it was loading: ${reason}`;
}

/** The innermost line of the author's own code, if there is one. */
function placeOf(message, map, folder) {
  for (const [, line, column] of message.matchAll(/sink\.js:(\d+):(\d+)/g)) {
    const { originalSource, originalLine } = map.findEntry(Number(line) - 1, Number(column) - 1);
    const path = originalSource && resolve(folder, originalSource);
    if (path && !path.startsWith(SDK) && !path.endsWith('/component')) {
      return `${relative(folder, path)}:${originalLine + 1}: `;
    }
  }
  return '';
}
