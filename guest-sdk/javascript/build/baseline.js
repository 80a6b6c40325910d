import { setFlagsFromString } from 'node:v8';

/**
 * Stops V8 from optimising the WebAssembly that it compiles from now on. An engine runs only briefly
 * during a build, and optimising its interpreter would take longer than that.
 */
export function disableOptimizer() {
  setFlagsFromString('--no-wasm-dynamic-tiering');
  setFlagsFromString('--no-wasm-tier-up');
}
