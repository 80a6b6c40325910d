export { SubscribeError } from './error.js';
export { LiveView } from './live.js';
export { findProgram } from './program.js';
export { subscribe } from './subscription.js';
