//go:build wasm

package mzsink

import "unsafe"

// The package optional exports the functions of this file, so other sinks do not link them.

// The last result of Belongings and its layout, which the host reads after the call.
var (
	keptNames  []string
	keptLayout []uint32
)

// Runs a method of an optional interface. It stores its result in ended.
func runOptional[T any](name, method string, call func(sink T) error) uint32 {
	return run(name, func() (Checkpoint, error) {
		sink, ok := registered.(T)
		if !ok {
			message := "wit/world.wit exports " + name + ", but the sink does not implement mzsink." + method
			return Checkpoint{}, Permanent("not-implemented", message)
		}
		return Checkpoint{}, call(sink)
	})
}

//go:linkname maintain
func maintain(committed uint64) uint32 {
	return runOptional("maintenance", "Maintenance", func(sink Maintenance) error {
		return sink.Maintain(committed)
	})
}

//go:linkname readBack
func readBack(view, _ uint32, after string, limit uint32) uint32 {
	return runOptional("read-back", "ReadBack", func(sink ReadBack) error {
		page, err := sink.Rows(&opened[view], after, limit)
		if err != nil {
			return err
		}
		ended[1], ended[2] = keep(0, page.Rows)
		if page.Next != "" {
			ended[3] = 1
			ended[4], ended[5] = keep(1, page.Next)
		}
		return nil
	})
}

//go:linkname belongings
func belongings() uint32 {
	return runOptional("retirement", "Retirement", func(sink Retirement) (err error) {
		if keptNames, err = sink.Belongings(); err != nil {
			return err
		}
		keptLayout = make([]uint32, 0, 2*len(keptNames)+1)
		for _, name := range keptNames {
			keptLayout = append(keptLayout, address(unsafe.StringData(name)), uint32(len(name)))
		}
		ended[1], ended[2] = address(unsafe.SliceData(keptLayout)), uint32(len(keptNames))
		return nil
	})
}

//go:linkname retire
func retire(expected string, keepData uint32) uint32 {
	return runOptional("retirement", "Retirement", func(sink Retirement) error {
		return sink.Retire(expected, keepData != 0)
	})
}
