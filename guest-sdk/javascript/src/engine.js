// The only JavaScript in an engine. It loads the component's script at the first call of an instance.

/**
 * @typedef {object} Source The host's interface `materialize:script/source`.
 * @property {() => Uint8Array} read
 * @property {(reason: string) => void} fail Ends the instance.
 */

/**
 * Returns a function that makes the export `name` of the component, with these methods.
 *
 * @param {Source} source
 * @param {Record<string, object>} imports The interfaces of the contract, by their names.
 * @returns {(name: string, methods: string[]) => object}
 */
export function exporter(source, imports) {
  /** @type {Record<string, any> | undefined} */
  let exports;
  const load = async () => {
    try {
      // The script is an async function, so that it can await at its top level.
      const script = (0, eval)(new TextDecoder().decode(source.read()));
      await script(imports, (/** @type {object} */ loaded) => (exports = loaded));
    } catch (thrown) {
      // The host shows the first line. The build finds the author's line in the rest.
      source.fail(thrown instanceof Error ? `${thrown}\n${thrown.stack}` : String(thrown));
    }
  };
  return (name, methods) => {
    const forward = (/** @type {string} */ method) =>
      async (/** @type {unknown[]} */ ...values) => {
        if (!exports) await load();
        return exports?.[name][method](...values);
      };
    return Object.fromEntries(methods.map((method) => [method, forward(method)]));
  };
}
