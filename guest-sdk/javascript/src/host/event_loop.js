// The engine does not say whether it has pending tasks, so any earlier one counts.

let isUsed = false;

export function markUsed() {
  isUsed = true;
}

/** @returns {boolean} */
export const mayHaveTasks = () => isUsed;
