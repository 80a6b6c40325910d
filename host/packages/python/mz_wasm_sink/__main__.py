"""`python -m mz_wasm_sink`, for environments whose scripts are not on PATH."""

import os
import sys

from . import find_program

if __name__ == "__main__":
    try:
        program = str(find_program())
        os.execv(program, [program, *sys.argv[1:]])
    except OSError as error:
        sys.exit(f"error[program]: cannot start mz-wasm-sink: {error}")
