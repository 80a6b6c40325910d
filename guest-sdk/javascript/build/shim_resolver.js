// A module hook that gives componentize-js the SDK's own version of preview2-shim. It imports that package
// without depending on it, so it would get any version that the project has installed.

const SHIM = '@bytecodealliance/preview2-shim';

let parentURL = '';

/** @param {string} dependent The URL of a module whose package depends on the right version. */
export function initialize(dependent) {
  parentURL = dependent;
}

/** @type {import('node:module').ResolveHook} */
export const resolve = (specifier, context, next) =>
  next(specifier, specifier.startsWith(SHIM) ? { ...context, parentURL } : context);
