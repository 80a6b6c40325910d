package mzsink

import (
	"iter"
	"strings"
)

// Batch has the rows of one Write. It is over when Write returns.
type Batch struct {
	// Every change in [Lower, Upper), in milliseconds since 1970.
	Lower, Upper uint64
	// Committed is the frontier before this batch; 0 before the first commit.
	Committed               uint64
	Generation, Epoch, Rows uint64
	// SnapshotOf has the views whose rows in the target are to be replaced. For an at-least-once
	// sink, a snapshot may also contain deletes.
	SnapshotOf []*View
	views      []View
	handle     int32
}

// Origin returns an opaque name for the history that a view's rows come from; "" if there is no
// such view. It changes when another object takes the view's name, so include it in idempotency
// keys of your own. The world must import materialize:sink/changes@0.1.1 or later.
func Origin(batch *Batch, view *View) string {
	// Not a method: the linker keeps all exported methods in programs that look them up by
	// reflection, and these would no longer build with contract 0.1.0.
	for index := range batch.views {
		if batch.views[index].Name == view.Name {
			return origin(batch.handle, uint32(index))
		}
	}
	return ""
}

// Acknowledge reports that the receiver has accepted count changes from the position first on. If
// the host skips the batch after its retries, only the others become dead letters.
func Acknowledge(batch *Batch, first, count uint64) { acknowledge(batch.handle, first, count) }

// IsResync reports whether a view's rows are a resync: the net difference between what was
// delivered and the view's current contents, after a gap in its history. Apply them as ordinary
// changes. The world must import materialize:sink/changes@0.1.2 or later.
func IsResync(batch *Batch, view *View) bool {
	// Not a method, for the same reason as Origin.
	for index := range batch.views {
		if batch.views[index].Name == view.Name {
			return isResync(batch.handle, uint32(index))
		}
	}
	return false
}

// Change is one row that was put or deleted.
type Change struct {
	// Position is for Reject.
	Position uint64
	View     *View
	Delete   bool
	// Time is in milliseconds since 1970, and Ordinal is the position of the change within it.
	Time    uint64
	Ordinal uint32
	// Count is the multiplicity of the row; 1 with the upsert envelope.
	Count uint64
	// JSON is the row as an object with exact values. Pass it on as it is, or parse it.
	JSON string
	// The host sends the key if typed values do not show its text form.
	key string
}

// Changes returns all rows in pieces of about size bytes, each for one request to the target. Stop
// at an error. The next piece takes the place of the last one; its texts stay.
func (batch *Batch) Changes(size uint32) iter.Seq2[[]Change, error] {
	return func(yield func([]Change, error) bool) {
		var changes []Change
		for {
			text, err := nextJSON(batch.handle, size)
			if err != nil {
				yield(nil, err)
				return
			}
			if text == "" {
				return
			}
			changes = batch.split(text, changes[:0])
			if !yield(changes, nil) {
				return
			}
		}
	}
}

// Splits the JSON of the contract into its rows.
func (batch *Batch) split(text string, changes []Change) []Change {
	rest := &reader{text: text}
	for rest.take("["); rest.text != ""; {
		var change Change
		// Typed rows are separated by line breaks, so the form is unknown until the first has ended.
		mayNest := len(changes) == 0 || rest.text[0] == '\n'
		rest.text = strings.TrimPrefix(rest.text, "\n")
		rest.take(`{"i":`)
		change.Position = rest.number()
		rest.take(`"view":`)
		change.View = &batch.views[rest.number()]
		rest.take(`"ts":`)
		change.Time = rest.number()
		rest.take(`"ord":`)
		change.Ordinal = uint32(rest.number())
		rest.take(`"op":"`)
		change.Delete = rest.text[0] == 'd'
		rest.text = rest.text[strings.IndexByte(rest.text, ',')+1:]
		rest.take(`"n":`)
		change.Count = rest.number()
		if strings.HasPrefix(rest.text, `"key":`) {
			rest.take(`"key":`)
			change.key = rest.value(len(","))
		}
		rest.take(`"row":`)
		if mayNest {
			change.JSON = rest.value(len("},"))
		} else {
			change.JSON = rest.row()
		}
		changes = append(changes, change)
	}
	return changes
}

// Reads rows in exactly the form in which the host writes them.
type reader struct{ text string }

func (reader *reader) take(known string) {
	if !strings.HasPrefix(reader.text, known) {
		panic(Permanent("malformed-rows", "the host sent rows in a format that this SDK does not support"))
	}
	reader.text = reader.text[len(known):]
}

// A number and the comma after it. Large numbers have quotes.
func (reader *reader) number() uint64 {
	number, text := uint64(0), reader.text
	for at := 0; at < len(text); at++ {
		if digit := text[at] - '0'; digit < 10 {
			number = number*10 + uint64(digit)
		} else if text[at] == ',' {
			reader.text = text[at+1:]
			break
		}
	}
	return number
}

// Takes a JSON value, and skips this many bytes after it.
func (reader *reader) value(skip int) string {
	value := reader.text[:afterValue(reader.text, 0)]
	reader.text = reader.text[len(value)+skip:]
	return value
}

// The values of a row in the text form. The text between two rows cannot occur in them, because
// quotes are escaped there.
func (reader *reader) row() string {
	text := reader.text
	for at := 0; ; at++ {
		at += strings.IndexByte(text[at:], '}')
		if rest := text[at+1:]; rest == "}]" {
			reader.text = ""
			return text[:at+1]
		} else if strings.HasPrefix(rest, `},{"i":`) {
			reader.text = rest[len("},"):]
			return text[:at+1]
		}
	}
}

// Key returns the values of the key as a JSON array of texts, such as ["1",null]. The text is the
// same in every language's SDK.
func (change *Change) Key() string { return string(change.AppendKey(nil)) }

// AppendKey adds the key to a buffer. That is faster for many rows.
func (change *Change) AppendKey(buffer []byte) []byte {
	if change.key != "" {
		return append(buffer, change.key...)
	}
	buffer = append(buffer, '[')
	for index, column := range change.View.Key {
		if index > 0 {
			buffer = append(buffer, ',')
		}
		buffer = appendKey(buffer, valueAt(change.JSON, column))
	}
	return append(buffer, ']')
}

// A value in Materialize's own text form, as JSON.
func appendKey(key []byte, value string) []byte {
	switch {
	case value == "null" || strings.HasPrefix(value, `"`):
		return append(key, value...)
	case value == "true" || value == "false":
		value = value[:1]
	case value == "-0.0":
		// The host writes the fraction because some parsers would drop the sign.
		value = "-0"
	}
	key = append(key, '"')
	key = append(key, value...)
	return append(key, '"')
}

// The value of a column. The columns are in the order of the view.
func valueAt(object string, column uint32) string {
	at := 1
	for {
		at = afterString(object, at) + len(":")
		end := afterValue(object, at)
		if column == 0 {
			return object[at:end]
		}
		column--
		at = end + len(",")
	}
}

// The position after the value of an object's member that begins at a position.
func afterValue(text string, at int) int {
	for depth := 0; depth > 0 || text[at] != ',' && text[at] != '}'; at++ {
		switch text[at] {
		case '"':
			at = afterString(text, at) - 1
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		}
	}
	return at
}

// The position after the JSON string that begins at a position.
func afterString(text string, at int) int {
	for at++; text[at] != '"'; at++ {
		if text[at] == '\\' {
			at++
		}
	}
	return at + 1
}

// Rewind goes back to the first row.
func (batch *Batch) Rewind() { rewind(batch.handle) }

// Reject refuses one row, with a category such as too-large. The rest is committed.
func (batch *Batch) Reject(position uint64, category, message string) error {
	return reject(batch.handle, position, category, message)
}

// HashLines returns the SHA-256 of each line in hex, with a line break after each.
func (batch *Batch) HashLines(lines string) string { return hashLines(batch.handle, lines) }

// Quote returns a text as a JSON string.
func Quote(text string) string { return string(AppendQuoted(nil, text)) }

// AppendQuoted adds a text as a JSON string to a buffer.
func AppendQuoted[Text string | []byte](buffer []byte, text Text) []byte {
	buffer = append(buffer, '"')
	plain := 0
	for at := 0; at < len(text); at++ {
		c := text[at]
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		buffer = append(buffer, text[plain:at]...)
		plain = at + 1
		if c >= ' ' {
			buffer = append(buffer, '\\', c)
		} else {
			const digits = "0123456789abcdef"
			buffer = append(buffer, '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
		}
	}
	buffer = append(buffer, text[plain:]...)
	return append(buffer, '"')
}
