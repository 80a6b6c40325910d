//go:build !wasm

package mzsink

import (
	"errors"
	"reflect"
	"strings"
	"testing"
)

const database Postgres = "main"

func recordStatements(refusal error) *[]Statement {
	var statements []Statement
	host := &Fake{Postgres: func(statement Statement) (Outcome, error) {
		statements = append(statements, statement)
		if statement.SQL == "refused" {
			return Outcome{}, refusal
		}
		return Outcome{Affected: 1}, nil
	}}
	host.Install()
	return &statements
}

func TestATransactionCommitsItsStatements(t *testing.T) {
	statements := recordStatements(nil)
	var ended *Transaction
	err := database.Transaction(func(transaction *Transaction) error {
		ended = transaction
		_, err := transaction.Run("insert", 1, uint64(1<<63), []byte(nil))
		_, other := transaction.CopyIn("copy", strings.NewReader("1\n"))
		return errors.Join(err, other)
	})
	expected := []Statement{
		{SQL: "BEGIN"},
		{"insert", []any{int64(1), "9223372036854775808", nil}},
		{"copy", []any{[]byte("1\n")}},
		{SQL: "COMMIT"},
	}
	if err != nil || !reflect.DeepEqual(*statements, expected) {
		t.Errorf("got %v, %v", *statements, err)
	}
	if _, err := ended.Run("late"); err == nil {
		t.Error("an ended transaction ran a statement")
	}
}

func TestARefusalRollsBackAndHasTheKindOfItsSQLState(t *testing.T) {
	for code, kind := range map[string]Kind{"40P01": kindRetryable, "23505": kindPermanent} {
		statements := recordStatements(&Refusal{Code: code})
		failure := asError(database.Transaction(func(transaction *Transaction) error {
			_, err := transaction.Run("refused")
			return err
		}), "write")
		last := (*statements)[len(*statements)-1].SQL
		if failure.Kind != kind || failure.Code != "sqlstate-"+strings.ToLower(code) || last != "ROLLBACK" {
			t.Errorf("%s: got %+v after %s", code, failure, last)
		}
	}
}

func TestInvalidParametersAreRefusedWithoutTheirValues(t *testing.T) {
	statements := recordStatements(nil)
	for _, param := range []any{"canary\xff", []string{"canary"}} {
		_, err := database.Run("insert", param)
		if err == nil || !strings.Contains(err.Error(), "$1") || strings.Contains(err.Error(), "canary") {
			t.Errorf("%T: got %v", param, err)
		}
	}
	if len(*statements) > 0 {
		t.Errorf("sent %v", *statements)
	}
}

func TestIdentifiersAreQuotedAndNeverTruncated(t *testing.T) {
	if quoted, _ := Identifier("a", `b"c`); quoted != `"a"."b""c"` {
		t.Errorf("got %s", quoted)
	}
	if _, err := Identifier(strings.Repeat("a", 64)); err == nil {
		t.Error("a long name was accepted")
	}
}
