// `Math.random` while modules are loaded. Libraries call it then, but the engine's needs the host.

import { running } from '../running.js';

/** The parameters of the MINSTD generator. Its values become constants of the component. */
const [MULTIPLIER, MODULUS] = [48271, 2 ** 31 - 1];

export function install() {
  const ofEngine = Math.random;
  let state = 123456789;
  Math.random = () => {
    if (running()) return ofEngine();
    state = (state * MULTIPLIER) % MODULUS;
    return state / MODULUS;
  };
}
