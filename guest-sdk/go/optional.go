package mzsink

// The host uses each of these interfaces only if wit/world.wit exports it, and the sink imports
// the package mzsink/optional.

// ReadBack is a Sink whose target `verify` and `test` can read. Its world exports
// materialize:sink/read-back@0.1.0.
type ReadBack interface {
	// Rows returns at most limit stored rows, in any order. after is empty for the first page.
	// Together, the pages must have every row that was there throughout.
	Rows(view *View, after string, limit uint32) (Page, error)
}

// Page has stored rows of one view.
type Page struct {
	// Rows is a JSON array of objects such as [Change.JSON].
	Rows string
	// Next is where the next page begins, as any bytes; empty after the last page.
	Next string
}

// Maintenance is a Sink with housekeeping. Its world exports materialize:sink/maintenance@0.1.0.
type Maintenance interface {
	// Maintain does a bounded amount of work, minutes apart. committed is the committed frontier.
	Maintain(committed uint64) error
}

// Retirement is a Sink that `retire` can remove from its target. Its world exports
// materialize:sink/retirement@0.1.0.
type Retirement interface {
	// Belongings names what the sink has in the target, such as "table orders", without the
	// checkpoint.
	Belongings() ([]string, error)
	// Retire removes these things unless keepData, and then the checkpoint expected. It is called
	// again after a failure.
	Retire(expected string, keepData bool) error
}
