//go:build wasm

package mzsink

import (
	"runtime"
	"unsafe"
)

//go:wasmimport materialize:sink/changes@0.1.0 [method]batch.info
func hostInfo(batch int32, result area)

//go:wasmimport materialize:sink/changes@0.1.0 [method]batch.next
func hostNext(batch int32, size uint32, result area)

//go:wasmimport materialize:sink/changes@0.1.0 [method]batch.next-json
func hostNextJSON(batch int32, size uint32, result area)

//go:wasmimport materialize:sink/changes@0.1.0 [method]batch.hash-lines
func hostHashLines(batch int32, lines string, result area)

//go:wasmimport materialize:sink/changes@0.1.1 [method]batch.origin
func hostOrigin(batch int32, view uint32, result area)

//go:wasmimport materialize:sink/changes@0.1.2 [method]batch.is-resync
func hostIsResync(batch int32, view uint32) uint32

//go:wasmimport materialize:sink/changes@0.1.2 [method]batch.acknowledge
func acknowledge(batch int32, firstRow, rows uint64)

//go:wasmimport materialize:sink/changes@0.1.3 value-types
func hostValueTypes(view uint32, result area)

//go:wasmimport materialize:sink/changes@0.1.0 [method]batch.rewind
func rewind(batch int32)

//go:wasmimport materialize:sink/changes@0.1.0 [method]batch.reject
func hostReject(batch int32, position uint64, category, message string, result area)

//go:wasmimport materialize:sink/changes@0.1.0 [resource-drop]batch
func dropBatch(batch int32)

//go:wasmimport materialize:sink/http@0.1.0 start
func hostStart(method, url string, headers unsafe.Pointer, headerCount uint32, body unsafe.Pointer,
	bodySize, hasTimeout, timeout uint32, result area)

//go:wasmimport materialize:sink/http@0.1.0 [method]exchange.wait
func hostWait(exchange int32, result area)

//go:wasmimport materialize:sink/http@0.1.0 [resource-drop]exchange
func dropExchange(exchange int32)

//go:wasmimport materialize:sink/log@0.1.0 emit
func hostEmit(level uint32, message string, fields unsafe.Pointer, fieldCount uint32)

// Reads why rows cannot be pulled.
func pullError(place area) error {
	if read[uint8](place) == 0 {
		return Retryable("source-lost", text(place+4))
	}
	return Permanent("batch-limit", text(place+4))
}

func nextJSON(batch int32, size uint32) (rows string, err error) {
	outside(func(result area) {
		hostNextJSON(batch, size, result)
		if read[uint8](result) != 0 {
			err = pullError(result + 4)
		} else if read[uint8](result+4) != 0 {
			rows = text(result + 8)
		}
	})
	return
}

func next(batch int32, size uint32) (chunk *Chunk, err error) {
	outside(func(result area) {
		hostNext(batch, size, result)
		if read[uint8](result) != 0 {
			err = pullError(result + 8)
		} else if read[uint8](result+8) != 0 {
			chunk = readChunk(result + 16)
		}
	})
	return
}

func readChunk(place area) *Chunk {
	return &Chunk{
		view:     read[uint32](place),
		Rows:     int(read[uint32](place + 4)),
		FirstRow: read[uint64](place + 8),
		Times:    list[uint64](place + 16),
		Deletes:  list[bool](place + 24),
		Counts:   list[uint64](place + 32),
		Ordinals: list[uint32](place + 40),
		Columns: each(place+48, 32, func(place area) ColumnData {
			var column ColumnData
			if read[uint8](place) != 0 {
				column.validity = list[uint8](place + 4)
			}
			switch values := place + 16; read[uint8](place + 12) {
			case 0:
				column.Bools = list[bool](values)
			case 1:
				column.Ints = list[int64](values)
			case 2:
				column.Uints = list[uint64](values)
			case 3:
				column.Floats = list[float64](values)
			default:
				column.offsets, column.packed = list[uint32](values), text(values+8)
			}
			return column
		}),
	}
}

func hashLines(batch int32, lines string) (hashes string) {
	outside(func(result area) {
		hostHashLines(batch, lines, result)
		hashes = text(result)
	})
	return
}

func origin(batch int32, view uint32) (name string) {
	outside(func(result area) {
		hostOrigin(batch, view, result)
		if read[uint8](result) != 0 {
			name = text(result + 4)
		}
	})
	return
}

func valueTypes(view uint32) (types []ValueType) {
	outside(func(result area) {
		hostValueTypes(view, result)
		if read[uint8](result) != 0 {
			types = each(result+4, 16, func(place area) ValueType {
				return ValueType{Name: text(place), Shape: text(place + 8)}
			})
		}
	})
	return
}

func isResync(batch int32, view uint32) bool { return hostIsResync(batch, view) != 0 }

func reject(batch int32, position uint64, category, message string) (err error) {
	outside(func(result area) {
		hostReject(batch, position, category, message, result)
		if read[uint8](result) != 0 {
			err = pullError(result + 4)
		}
	})
	return
}

// Headers as the host reads them: the places and sizes of names and values.
func pairs(headers []Header) ([]uint32, *runtime.Pinner) {
	var pinner runtime.Pinner
	layout := make([]uint32, 0, 4*len(headers)+1)
	for _, header := range headers {
		layout = appendString(layout, header.Name, &pinner)
		layout = appendString(layout, header.Value, &pinner)
	}
	return layout, &pinner
}

// Appends the address and size of a string, and pins it.
func appendString(layout []uint32, value string, pinner *runtime.Pinner) []uint32 {
	start := unsafe.StringData(value)
	if len(value) > 0 {
		pinner.Pin(start)
	}
	return append(layout, address(start), uint32(len(value)))
}

func httpError(place area) error {
	message := text(place + 4)
	switch read[uint8](place) {
	case 0:
		return Permanent("http-denied", message)
	case 1:
		return Retryable("not-sent", message)
	case 2:
		return Unknown("no-answer", message)
	case 3:
		return Retryable("http-limit", message)
	default:
		return Permanent("invalid-request", message)
	}
}

// Start sends a request without waiting for the response.
func Start(request Request) (exchange *Exchange, err error) {
	headers, pinner := pairs(request.Headers)
	defer pinner.Unpin()
	hasTimeout := min(request.TimeoutMS, 1)
	outside(func(result area) {
		hostStart(request.Method, request.URL, unsafe.Pointer(unsafe.SliceData(headers)),
			uint32(len(request.Headers)), unsafe.Pointer(unsafe.SliceData(request.Body)),
			uint32(len(request.Body)), hasTimeout, request.TimeoutMS, result)
		if read[uint8](result) != 0 {
			err = httpError(result + 4)
		} else {
			exchange = &Exchange{read[int32](result + 4)}
		}
	})
	return
}

// Wait waits for the response. Call it once.
func (exchange *Exchange) Wait() (response *Response, err error) {
	outside(func(result area) {
		hostWait(exchange.handle, result)
		if read[uint8](result) != 0 {
			err = httpError(result + 4)
			return
		}
		header := func(place area) Header { return Header{text(place), text(place + 8)} }
		response = &Response{
			Status:  read[uint16](result + 4),
			Headers: each(result+8, 16, header),
			Body:    list[byte](result + 16),
		}
	})
	dropExchange(exchange.handle)
	return
}

// Log writes a line to the host's log. Neither the message nor the fields may have row values.
func Log(level Level, message string, fields ...Header) {
	layout, pinner := pairs(fields)
	defer pinner.Unpin()
	hostEmit(uint32(level), message, unsafe.Pointer(unsafe.SliceData(layout)), uint32(len(fields)))
}
