//go:build !wasm

package mzsink

import (
	"errors"
	"reflect"
	"testing"
)

func wantError(t *testing.T, err error, kind Kind, code string) {
	t.Helper()
	var known *Error
	if !errors.As(err, &known) || known.Kind != kind || known.Code != code {
		t.Errorf("got %v, want %s of kind %d", err, code, kind)
	}
}

func TestRedisRepliesAreNested(t *testing.T) {
	array := func(items ...RedisReply) RedisReply { return RedisReply{Type: RedisArray, Items: items} }
	one, none := RedisReply{Type: RedisInt, Int: 1}, RedisReply{}
	got := nestReplies([]RedisReply{array(none, none), array(none, none), one, array(), none, one})
	if want := []RedisReply{array(array(one, array()), none), one}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRedisErrorRepliesBecomeSinkErrors(t *testing.T) {
	(&Fake{Redis: func(command RedisCommand) (RedisReply, error) {
		return RedisReply{Type: RedisError, Text: command[0]}, nil
	}}).Install()
	for _, test := range []struct {
		text string
		kind Kind
		code string
	}{
		{"OOM command not allowed", kindRetryable, "redis-out-of-memory"},
		{"ERR Error running script: -OOM not allowed", kindRetryable, "redis-out-of-memory"},
		{"LOADING Redis is loading", kindRetryable, "redis-unavailable"},
		{"BUSYGROUP the group exists", kindPermanent, "redis-refused"},
		{"NOPERM no permissions", kindPermanent, "redis-denied"},
		{"ERR ACL failure in script", kindPermanent, "redis-denied"},
	} {
		reply, err := Redis("main").Do(test.text)
		wantError(t, err, test.kind, test.code)
		if reply.Text != test.text {
			t.Error(reply)
		}
	}
	// An aborted transaction fails with the command that was refused.
	aborted := RedisCommand{"EXECABORT discarded"}
	_, err := Redis("main").Transaction(aborted, RedisCommand{"ERR unknown command"}, aborted)
	wantError(t, err, kindPermanent, "redis-refused")
}

func TestRedisFailuresOfTheHostBecomeSinkErrors(t *testing.T) {
	wantError(t, redisFailure(0, ""), kindPermanent, "redis-denied")
	wantError(t, redisFailure(1, ""), kindRetryable, "redis-unavailable")
	wantError(t, redisFailure(2, ""), kindUnknown, "redis-outcome-unknown")
	wantError(t, redisFailure(3, ""), kindPermanent, "redis-limit")
	wantError(t, redisFailure(4, ""), kindPermanent, "redis-invalid")
}

func TestOnlyTheViewsOfABatchHaveAnOrigin(t *testing.T) {
	batch := (&Fake{}).Batch(items)
	if own, other := Origin(batch, &items[0]), Origin(batch, &View{}); own != "origin-0" || other != "" {
		t.Error(own, other)
	}
}
