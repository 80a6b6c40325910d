// The splicer of componentize-js grows its memory to 1.2 GB in thousands of steps, and V8 collects
// garbage after most of them. That takes four times as long as the splicing itself.

/** Pages that the splicer never touches cost no memory. */
const HEAP_SIZE = 1.5 * 2 ** 30;

/**
 * Calls `load`, and grows the heap of the splicer that it instantiates in one step.
 *
 * @template T
 * @param {() => Promise<T>} load
 * @returns {Promise<T>}
 */
export async function withGrownSplicerHeap(load) {
  const { instantiate } = WebAssembly;
  /** @type {Record<string, any>[]} */
  const instances = [];
  Reflect.set(WebAssembly, 'instantiate', async (/** @type {[WebAssembly.Module]} */ ...values) => {
    const instance = await instantiate(...values);
    instances.push(instance.exports ?? {});
    return instance;
  });
  const loaded = await load().finally(() => Reflect.set(WebAssembly, 'instantiate', instantiate));
  const splicer = instances.find((exports) => Object.keys(exports).some((name) => name.endsWith('#splice-bindings')));
  // Shrinking the block returns the rest of it to the splicer's allocator.
  splicer?.cabi_realloc(splicer.cabi_realloc(0, 0, 1, HEAP_SIZE), HEAP_SIZE, 1, 1);
  return loaded;
}
