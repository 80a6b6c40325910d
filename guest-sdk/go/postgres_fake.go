//go:build !wasm

package mzsink

// The state of the fake's only connection.
var (
	fakeInTransaction bool
	fakeCopySQL       string
	fakeCopyData      []byte
)

func postgresRun(_ Postgres, statement Statement) (Outcome, error) {
	if fake.Postgres == nil {
		return Outcome{}, Permanent("postgres-denied", "set Fake.Postgres to handle statements")
	}
	return fake.Postgres(statement)
}

func postgresBegin(Postgres) (int32, error) {
	_, err := postgresRun("", Statement{SQL: "BEGIN"})
	fakeInTransaction = err == nil
	return 0, err
}

func postgresRunAll(_ int32, statements []Statement) (outcomes []Outcome, _ error) {
	for _, statement := range statements {
		outcome, err := postgresRun("", statement)
		if err != nil {
			return nil, err
		}
		outcomes = append(outcomes, outcome)
	}
	return outcomes, nil
}

func postgresCommit(int32) error {
	fakeInTransaction = false
	_, err := postgresRun("", Statement{SQL: "COMMIT"})
	return err
}

func postgresDropTransaction(int32) {
	if fakeInTransaction {
		fakeInTransaction = false
		// The host reports no error for this either.
		_, _ = postgresRun("", Statement{SQL: "ROLLBACK"})
	}
}

func postgresCopyIn(_ int32, sql string) (int32, error) {
	fakeCopySQL, fakeCopyData = sql, nil
	return 0, nil
}

func postgresCopyWrite(_ int32, data []byte) error {
	fakeCopyData = append(fakeCopyData, data...)
	return nil
}

func postgresCopyFinish(int32) (uint64, error) {
	outcome, err := postgresRun("", Statement{fakeCopySQL, []any{fakeCopyData}})
	return outcome.Affected, err
}

func postgresDropCopy(int32) {}
