// Whether the sink has been called. Its modules load before that, and also in the build, without a host.

let isRunning = false;

export function begin() {
  isRunning = true;
}

export function running() {
  return isRunning;
}
