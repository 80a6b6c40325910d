//go:build wasm

package optional

import (
	_ "unsafe" // for go:linkname

	_ "mzsink"
)

//go:linkname maintain mzsink.maintain
func maintain(committed uint64) uint32

//go:linkname readBack mzsink.readBack
func readBack(view, hasAfter uint32, after string, limit uint32) uint32

//go:linkname belongings mzsink.belongings
func belongings() uint32

//go:linkname retire mzsink.retire
func retire(expected string, keepData uint32) uint32

//go:wasmexport materialize:sink/maintenance@0.1.0#run
func exportMaintain(committed uint64) uint32 { return maintain(committed) }

//go:wasmexport materialize:sink/read-back@0.1.0#rows
func exportReadBack(view, hasAfter uint32, after string, limit uint32) uint32 {
	return readBack(view, hasAfter, after, limit)
}

//go:wasmexport materialize:sink/retirement@0.1.0#belongings
func exportBelongings() uint32 { return belongings() }

//go:wasmexport materialize:sink/retirement@0.1.0#retire
func exportRetire(expected string, keepData uint32) uint32 { return retire(expected, keepData) }
