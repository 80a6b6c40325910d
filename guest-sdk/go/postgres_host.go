//go:build wasm

package mzsink

import (
	"math"
	"runtime"
	"unsafe"
)

//go:wasmimport materialize:sink/postgres@0.1.0 run
func hostPostgresRun(connection, sql string, params, count uint32, result area)

//go:wasmimport materialize:sink/postgres@0.1.0 begin
func hostPostgresBegin(connection string, result area)

//go:wasmimport materialize:sink/postgres@0.1.0 [method]transaction.run
func hostPostgresRunAll(transaction int32, statements unsafe.Pointer, count uint32, result area)

//go:wasmimport materialize:sink/postgres@0.1.0 [method]transaction.copy-in
func hostPostgresCopyIn(transaction int32, sql string, result area)

//go:wasmimport materialize:sink/postgres@0.1.0 [method]transaction.commit
func hostPostgresCommit(transaction int32, result area)

//go:wasmimport materialize:sink/postgres@0.1.0 [resource-drop]transaction
func postgresDropTransaction(transaction int32)

//go:wasmimport materialize:sink/postgres@0.1.0 [method]copy-stream.write
func hostPostgresCopyWrite(stream int32, data unsafe.Pointer, size uint32, result area)

//go:wasmimport materialize:sink/postgres@0.1.0 [method]copy-stream.finish
func hostPostgresCopyFinish(stream int32, result area)

//go:wasmimport materialize:sink/postgres@0.1.0 [resource-drop]copy-stream
func postgresDropCopy(stream int32)

// The cases of the contract's value.
const (
	postgresNull = iota
	postgresBoolean
	postgresInt
	postgresFloat
	postgresText
	postgresBytes
)

// Calls the host, and then onValue with the address of a successful result's value. That is at
// offset 8 if it has a 64-bit number, and otherwise at 4.
func postgresCall(offset area, call func(result area), onValue func(value area)) (err error) {
	outside(func(result area) {
		call(result)
		if read[uint8](result) != 0 {
			err = readPostgresError(result + offset)
		} else if onValue != nil {
			onValue(result + offset)
		}
	})
	return err
}

func readPostgresError(place area) error {
	optional := func(place area) string {
		if read[uint8](place) == 0 {
			return ""
		}
		return text(place + 4)
	}
	switch message := text(place + 4); read[uint8](place) {
	case 0:
		return Permanent("postgres-denied", message)
	case 1:
		return &Refusal{
			Code: message, Message: text(place + 12),
			Table: optional(place + 20), Column: optional(place + 32), Constraint: optional(place + 44),
		}
	case 2:
		return Retryable("connection-lost", message)
	case 3:
		return Unknown("outcome-unknown", message)
	case 4:
		return Retryable("postgres-limit", message)
	default:
		return Permanent("invalid-statement", message)
	}
}

// Lays out and pins normalized parameters, and returns their address.
func pinParams(params []any, pinner *runtime.Pinner) uint32 {
	layout := make([][2]uint64, len(params)+1)
	span := func(value string) uint64 {
		pair := appendString(nil, value, pinner)
		return uint64(pair[0]) | uint64(pair[1])<<32
	}
	for index, param := range params {
		switch value := param.(type) {
		case bool:
			layout[index][0] = postgresBoolean
			if value {
				layout[index][1] = 1
			}
		case int64:
			layout[index] = [2]uint64{postgresInt, uint64(value)}
		case float64:
			layout[index] = [2]uint64{postgresFloat, math.Float64bits(value)}
		case string:
			layout[index] = [2]uint64{postgresText, span(value)}
		case []byte:
			layout[index] = [2]uint64{postgresBytes, span(string(value))}
		}
	}
	pinner.Pin(&layout[0])
	return address(&layout[0])
}

func readOutcome(place area) Outcome {
	row := func(place area) []any { return each(place, 16, readPostgresValue) }
	return Outcome{Affected: read[uint64](place), Rows: each(place+8, 8, row)}
}

func readPostgresValue(place area) any {
	switch value := place + 8; read[uint8](place) {
	case postgresBoolean:
		return read[bool](value)
	case postgresInt:
		return read[int64](value)
	case postgresFloat:
		return read[float64](value)
	case postgresText:
		return text(value)
	case postgresBytes:
		return list[byte](value)
	default:
		return nil
	}
}

func postgresRun(postgres Postgres, statement Statement) (outcome Outcome, err error) {
	var pinner runtime.Pinner
	defer pinner.Unpin()
	params, count := pinParams(statement.Params, &pinner), uint32(len(statement.Params))
	err = postgresCall(8,
		func(result area) { hostPostgresRun(string(postgres), statement.SQL, params, count, result) },
		func(value area) { outcome = readOutcome(value) })
	return outcome, err
}

func postgresBegin(postgres Postgres) (handle int32, err error) {
	err = postgresCall(4,
		func(result area) { hostPostgresBegin(string(postgres), result) },
		func(value area) { handle = read[int32](value) })
	return handle, err
}

func postgresRunAll(transaction int32, statements []Statement) (outcomes []Outcome, err error) {
	var pinner runtime.Pinner
	defer pinner.Unpin()
	layout := make([]uint32, 0, 4*len(statements)+1)
	for _, statement := range statements {
		layout = appendString(layout, statement.SQL, &pinner)
		layout = append(layout, pinParams(statement.Params, &pinner), uint32(len(statement.Params)))
	}
	start, count := unsafe.Pointer(unsafe.SliceData(layout)), uint32(len(statements))
	err = postgresCall(4,
		func(result area) { hostPostgresRunAll(transaction, start, count, result) },
		func(value area) { outcomes = each(value, 16, readOutcome) })
	return outcomes, err
}

func postgresCommit(transaction int32) error {
	return postgresCall(4, func(result area) { hostPostgresCommit(transaction, result) }, nil)
}

func postgresCopyIn(transaction int32, sql string) (handle int32, err error) {
	err = postgresCall(4,
		func(result area) { hostPostgresCopyIn(transaction, sql, result) },
		func(value area) { handle = read[int32](value) })
	return handle, err
}

func postgresCopyWrite(stream int32, data []byte) error {
	return postgresCall(4, func(result area) {
		hostPostgresCopyWrite(stream, unsafe.Pointer(unsafe.SliceData(data)), uint32(len(data)), result)
	}, nil)
}

func postgresCopyFinish(stream int32) (rows uint64, err error) {
	err = postgresCall(8,
		func(result area) { hostPostgresCopyFinish(stream, result) },
		func(value area) { rows = read[uint64](value) })
	return rows, err
}
