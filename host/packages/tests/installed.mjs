// The npm package that is installed in the working directory.

import { createRequire } from 'node:module';

export const { LiveView, SubscribeError, subscribe } = await import(createRequire(`${process.cwd()}/`).resolve('mz-wasm-sink'));
