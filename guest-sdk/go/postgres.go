package mzsink

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// Postgres is the name of a connection to PostgreSQL in the operator's configuration. The world
// must import materialize:sink/postgres@0.1.0.
type Postgres string

// Statement is SQL with its parameters. $1 stands for the first one.
type Statement struct {
	SQL string
	// Params may be nil, bool, int, int32, int64, uint32, uint64, float64, string, []byte or
	// time.Time. A string fits every SQL type, such as {1,2} for an array.
	Params []any
}

// Outcome is what a statement has done.
type Outcome struct {
	// Affected counts the rows that were inserted, updated, deleted or selected.
	Affected uint64
	// Rows has values of the types nil, bool, int64, float64, string and []byte. Cast columns of
	// other types than these, and json, to text.
	Rows [][]any
}

// Refusal says why the server refused a statement. Get it from an error with [errors.As].
type Refusal struct {
	// Code is the SQLSTATE, such as 23505.
	Code string
	// Message is the server's, without values that it quotes from rows.
	Message                   string
	Table, Column, Constraint string
}

func (refusal *Refusal) Error() string { return refusal.Unwrap().Error() }

// Prefixes of the SQLSTATEs after which the same statement may succeed later.
var postgresTransient = []string{"08", "40", "53", "57", "55P03", "25006"}

// Unwrap returns the error of the contract: retryable after a deadlock, a serialization failure or
// a restart, and otherwise permanent.
func (refusal *Refusal) Unwrap() error {
	code := "sqlstate-" + strings.ToLower(refusal.Code)
	matches := func(prefix string) bool { return strings.HasPrefix(refusal.Code, prefix) }
	if slices.ContainsFunc(postgresTransient, matches) {
		return Retryable(code, refusal.Message)
	}
	return Permanent(code, refusal.Message)
}

// Run runs one statement outside of a transaction.
func (postgres Postgres) Run(sql string, params ...any) (Outcome, error) {
	statement, err := normalize(Statement{sql, params})
	if err != nil {
		return Outcome{}, err
	}
	return postgresRun(postgres, statement)
}

// Transaction calls body in a transaction, which commits if body returns nil and rolls back
// otherwise.
func (postgres Postgres) Transaction(body func(*Transaction) error) error {
	handle, err := postgresBegin(postgres)
	if err != nil {
		return err
	}
	transaction := &Transaction{handle: handle, isOpen: true}
	defer func() {
		transaction.isOpen = false
		postgresDropTransaction(handle)
	}()
	if err := body(transaction); err != nil {
		return err
	}
	return postgresCommit(handle)
}

// Transaction is an open transaction. After a [Refusal], only ROLLBACK TO a savepoint can continue
// it.
type Transaction struct {
	handle int32
	isOpen bool
}

// The host would trap on a handle that was dropped.
func transactionEnded() error { return Permanent("invalid-statement", "the transaction has ended") }

// Run runs one statement.
func (transaction *Transaction) Run(sql string, params ...any) (Outcome, error) {
	outcomes, err := transaction.RunAll(Statement{sql, params})
	if err != nil {
		return Outcome{}, err
	}
	return outcomes[0], nil
}

// RunAll runs statements in order, in one round trip.
func (transaction *Transaction) RunAll(statements ...Statement) (_ []Outcome, err error) {
	if !transaction.isOpen {
		return nil, transactionEnded()
	}
	normalized := make([]Statement, len(statements))
	for index, statement := range statements {
		if normalized[index], err = normalize(statement); err != nil {
			return nil, err
		}
	}
	return postgresRunAll(transaction.handle, normalized)
}

// CopyIn runs a COPY ... FROM STDIN with this data, and returns the number of rows.
func (transaction *Transaction) CopyIn(sql string, data io.Reader) (uint64, error) {
	if !transaction.isOpen {
		return 0, transactionEnded()
	}
	if _, err := normalize(Statement{SQL: sql}); err != nil {
		return 0, err
	}
	handle, err := postgresCopyIn(transaction.handle, sql)
	if err != nil {
		return 0, err
	}
	defer postgresDropCopy(handle)
	piece := make([]byte, 256<<10)
	for {
		size, readErr := data.Read(piece)
		if size > 0 {
			if err := postgresCopyWrite(handle, piece[:size]); err != nil {
				return 0, err
			}
		}
		if errors.Is(readErr, io.EOF) {
			return postgresCopyFinish(handle)
		} else if readErr != nil {
			return 0, readErr
		}
	}
}

// Identifier quotes a name for SQL; with several, "schema"."table". It fails if PostgreSQL would
// truncate one.
func Identifier(names ...string) (string, error) {
	quoted := make([]string, len(names))
	for index, name := range names {
		if len(name) > 63 {
			return "", Permanent("long-name", "PostgreSQL would truncate the name "+name+" to 63 bytes")
		}
		quoted[index] = `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
	}
	return strings.Join(quoted, "."), nil
}

// Reduces the parameters to the types of the contract. The host would trap on a string that is not
// UTF-8.
func normalize(statement Statement) (Statement, error) {
	invalid := func(format string, arguments ...any) (Statement, error) {
		return Statement{}, Permanent("invalid-statement", fmt.Sprintf(format, arguments...))
	}
	if !utf8.ValidString(statement.SQL) {
		return invalid("a statement is not UTF-8")
	}
	params := slices.Clone(statement.Params)
	for index, param := range params {
		switch value := param.(type) {
		case nil, bool, int64, float64:
		case int:
			params[index] = int64(value)
		case int32:
			params[index] = int64(value)
		case uint32:
			params[index] = int64(value)
		case uint64:
			params[index] = fmt.Sprint(value)
		case time.Time:
			params[index] = value.Format(time.RFC3339Nano)
		case []byte:
			if value == nil {
				params[index] = nil
			}
		case string:
			if !utf8.ValidString(value) {
				return invalid("the parameter $%d is not UTF-8: use a []byte", index+1)
			}
		default:
			return invalid("the parameter $%d must not be a %T: use a string", index+1, param)
		}
	}
	return Statement{statement.SQL, params}, nil
}
