// Package mzsink is for sinks of mz-wasm-sink in Go.
//
// A sink is a type with the methods of [Sink]. Its program registers one in an init function, and
// has an empty main function, because the host calls the sink:
//
//	func init() { mzsink.Register(&mySink{}) }
//	func main() {}
package mzsink

import "encoding/json"

// Sink is what the host calls, one method at a time.
type Sink interface {
	Describe() Description
	// Open makes the target ready and returns the stored checkpoint. It is called again after a
	// failure.
	Open(context *Context) (Checkpoint, error)
	// Checkpoint reads the stored checkpoint back.
	Checkpoint() (Checkpoint, error)
	// Write writes the batch, and replaces the checkpoint expected by next.
	Write(batch *Batch, expected Checkpoint, next string) error
}

// Closer is a Sink that has something to do at its end.
type Closer interface {
	Close()
}

// Checkpoint is the text that the host keeps in the target. Compare two with ==.
type Checkpoint struct {
	Text string
	// Exists is false when the target has none.
	Exists bool
}

// Stored is a checkpoint with this text.
func Stored(text string) Checkpoint { return Checkpoint{text, true} }

// Guarantee says what readers of the target can rely on.
type Guarantee uint8

const (
	// Transactional sinks commit rows and checkpoint in one transaction.
	Transactional Guarantee = iota
	// Convergent sinks can repeat a batch without a difference.
	Convergent
	// AtLeastOnce sinks send events.
	AtLeastOnce
)

// Envelope says what a change is.
type Envelope uint8

const (
	// Upsert has one row for each key.
	Upsert Envelope = iota
	// Diff has rows with a multiplicity.
	Diff
)

// Description is what a sink says about itself.
type Description struct {
	Name, Version string
	Guarantee     Guarantee
	Envelope      Envelope
	// Netted asks for only the last change of each key in a batch.
	Netted bool
	// ConfigSchema is the JSON Schema of the settings in [sink].
	ConfigSchema string
}

// Context is what a sink is opened with.
type Context struct {
	SinkID string
	// Config has the settings as a JSON object that fits the schema.
	Config string
	Views  []View
}

// Settings reads the settings into a struct.
func (context *Context) Settings(settings any) error {
	if err := json.Unmarshal([]byte(context.Config), settings); err != nil {
		return Permanent("settings", err.Error())
	}
	return nil
}

// View is an object of Materialize that the sink gets rows of.
type View struct {
	Name    string
	Columns []Column
	// Key has positions in Columns; none when the view has no key.
	Key []uint32
}

// Column is a column of a view.
type Column struct {
	Name     string
	Type     Type
	Nullable bool
	// SQLType is the name of the type if Type is Other.
	SQLType string
}

// ValueType is the type of a column with those of its elements.
type ValueType struct {
	// Name is the SQL type, such as "integer list".
	Name string
	// Shape is the same as JSON, such as {"list":"int32"}.
	Shape string
}

// ValueTypes returns the type of each column of the view at this position in Context.Views; nil unless
// the sink gets typed values. The world must import materialize:sink/changes@0.1.3 or later.
func ValueTypes(view int) []ValueType { return valueTypes(uint32(view)) }

// Type is the type of a column. See [ColumnData] for the values.
type Type uint8

// The types, in the order of the contract.
const (
	Boolean Type = iota
	Int16
	Int32
	Int64
	Uint16
	Uint32
	Uint64
	Float32
	Float64
	Numeric
	Text
	Bytes
	UUID
	JSON
	Date
	Time
	Timestamp
	TimestampTZ
	Interval
	MzTimestamp
	Other
)

var registered Sink

// Register sets the sink of this component. Call it from an init function.
func Register(sink Sink) { registered = sink }
