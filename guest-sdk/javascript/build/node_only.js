// Explains which packages cannot run in a sink because they need Node.

/** Packages whose only purpose is to load a native addon. */
const ADDON_LOADERS = /^(bindings|node-gyp-build.*|(@mapbox\/)?node-pre-gyp)$/;

const REMEDY = 'a sink runs without Node: use fetch, and packages that also run in browsers';

/**
 * @param {string} path
 * @returns {string | undefined} The name of the installed package that a file belongs to.
 */
export function packageOf(path) {
  const names = [...path.replaceAll('\\', '/').matchAll(/node_modules\/((?:@[^/]+\/)?[^/]+)/g)];
  return names.at(-1)?.[1];
}

/** Follows the imports of one build, to blame the package that the author chose. */
export class NodeOnlyImports {
  /** For each package, the package that imports it, or undefined for the author's code. */
  #importers = /** @type {Map<string, string | undefined>} */ (new Map());
  #isBuiltin;

  /** @param {(specifier: string) => boolean} isBuiltin */
  constructor(isBuiltin) {
    this.#isBuiltin = isBuiltin;
  }

  /** @returns {import('esbuild').Plugin} */
  plugin() {
    return {
      name: 'node-only',
      setup: (build) => {
        build.onResolve({ filter: /^[\w@]/ }, ({ path, importer }) => {
          const [name, parent] = [packageOf(`node_modules/${path}`), packageOf(importer)];
          if (name && name !== parent && (!parent || !this.#importers.has(name))) {
            this.#importers.set(name, parent);
          }
          return undefined;
        });
      },
    };
  }

  /**
   * Replaces the errors about Node by one for each of the author's dependencies. Modules that a
   * package's `browser` field replaces, or that it requires inside `try`, cause none.
   *
   * @param {import('esbuild').Message[]} errors
   * @returns {Pick<import('esbuild').Message, 'text' | 'location'>[]}
   */
  explain(errors) {
    const needs = /** @type {Map<string, Set<string>>} */ (new Map());
    const others = [];
    for (const error of errors) {
      const owner = packageOf(error.location?.file ?? '');
      const need = this.#needOf(error.text, owner);
      if (!need) {
        others.push(error);
      } else if (!owner) {
        others.push({ text: `the code needs ${need}, but ${REMEDY}`, location: error.location });
      } else {
        const root = this.#rootOf(owner);
        needs.set(root, (needs.get(root) ?? new Set()).add(need));
      }
    }
    const packages = [...needs].sort().map(([name, all]) => ({
      text: `the package ${name} needs ${[...all].sort().join(', ')}, but ${REMEDY}`,
      location: null,
    }));
    return [...packages, ...others];
  }

  /**
   * @param {string} text
   * @param {string | undefined} owner
   * @returns {string | undefined}
   */
  #needOf(text, owner = '') {
    const missing = /^Could not resolve "(.*)"$/.exec(text)?.[1] ?? '';
    const isAddon = missing.endsWith('.node') || text.includes('".node" files');
    if (isAddon || ADDON_LOADERS.test(owner)) return 'a native addon';
    return this.#isBuiltin(missing) ? missing.replace(/^(node:)?/, 'node:') : undefined;
  }

  /**
   * @param {string} name
   * @returns {string}
   */
  #rootOf(name) {
    const seen = new Set([name]);
    for (let parent; (parent = this.#importers.get(name)) && !seen.has(parent); name = parent) {
      seen.add(parent);
    }
    return name;
  }
}
