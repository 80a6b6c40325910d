//go:build wasm

package mzsink

import (
	"runtime"
	"runtime/debug"
	"sync"
	"unsafe"
)

// What the host hands over is put into Go's memory: the host calls cabi_realloc for each text and
// list. The component may call nothing while that happens. But Go reads a clock when it takes
// memory, so the time stands still meanwhile. And the garbage collector can let other goroutines
// run, so it is off whenever the host may do this: outside of the sink's methods, and during the
// calls of the host that return something.

// The setting of the garbage collector while it is on.
var collecting int

// Only one goroutine calls the host at a time, so that no other one switches the collector on.
var calling sync.Mutex

// What the host got since the last call, so that it is not collected before Go refers to it.
var given []unsafe.Pointer

// While it is off, the collector is not started by what the host takes. So it is called after each
// most bytes of that.
var taken uint32

const most = 8 << 20

// Where the words of a line for the log are joined.
var line [500]byte

func init() {
	collecting = debug.SetGCPercent(-1)
	joinLines(address(&line), uint32(len(line)))
}

// `mz-wasm-sink build` adds these two functions to the component, with what else Go needs of a
// system.

//go:wasmimport wasi_snapshot_preview1 log_lines
func joinLines(place, size uint32)

//go:wasmimport wasi_snapshot_preview1 clock_hold
func holdClock(hold bool)

//go:wasmexport cabi_realloc
func realloc(_ uint32, _ uint32, align uint32, size uint32) unsafe.Pointer {
	holdClock(true)
	if size == 0 {
		return unsafe.Pointer(uintptr(align))
	}
	// Texts and lists of numbers are at multiples of eight.
	made := unsafe.Pointer(unsafe.SliceData(make([]uint64, (size+7)/8)))
	given = append(given, made)
	taken += size
	return made
}

// Runs the sink's code, between two waits for the host.
func inside(code func()) {
	holdClock(false)
	clear(given)
	given = given[:0]
	debug.SetGCPercent(collecting)
	code()
	// This also waits for the end of a collection.
	debug.SetGCPercent(-1)
}

// Calls a function of the host, and reads its result before anything else can happen.
func outside(call func(result area)) {
	if taken > most {
		taken = 0
		runtime.GC()
	}
	calling.Lock()
	defer calling.Unlock()
	debug.SetGCPercent(-1)
	call(area(address(&results)))
	holdClock(false)
	clear(given)
	given = given[:0]
	debug.SetGCPercent(collecting)
}

// Where the host puts results that are more than a number. No result is larger.
var results [10]uint64

// A place in memory with a value in the layout of the component model.
type area uint32

func address[T any](value *T) uint32 { return uint32(uintptr(unsafe.Pointer(value))) }

func read[T any](place area) T { return *(*T)(unsafe.Pointer(uintptr(place))) }

// Reads a text without a copy.
func text(place area) string {
	// An empty one has no valid address, which must not reach a goroutine's stack.
	if read[uint32](place+4) == 0 {
		return ""
	}
	return unsafe.String((*byte)(unsafe.Pointer(uintptr(read[uint32](place)))), read[uint32](place+4))
}

// Reads a list of numbers without a copy.
func list[T any](place area) []T {
	if read[uint32](place+4) == 0 {
		return []T{}
	}
	return unsafe.Slice((*T)(unsafe.Pointer(uintptr(read[uint32](place)))), read[uint32](place+4))
}

// Reads a list of anything else. Each item takes size bytes.
func each[T any](place area, size uint32, item func(area) T) []T {
	start, items := read[uint32](place), make([]T, read[uint32](place+4))
	for index := range items {
		items[index] = item(area(start + uint32(index)*size))
	}
	return items
}
