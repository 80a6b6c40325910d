export { SubscribeError, findProgram, subscribe } from './subscription.js';
