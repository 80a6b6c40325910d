// The SDK for Materialize sinks in JavaScript. index.d.ts documents everything.

export { SinkError, conflict, permanent, retryable, unknown } from './src/error.js';
export { awsSigning } from './src/aws.js';
export { CheckpointTable } from './src/checkpoint_table.js';
export { defineSink } from './src/define.js';
export { VersionedStore } from './src/versioned_store.js';
export * as clock from './src/clock.js';
export * as http from './src/http.js';
export * as log from './src/log.js';
export * as postgres from './src/postgres.js';
export * as random from './src/random.js';
export * as redis from './src/redis.js';
