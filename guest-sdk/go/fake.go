//go:build !wasm

package mzsink

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// Fake takes the place of the host in native tests of a sink. There is one at a time.
type Fake struct {
	// Server answers requests. Without a response, the sink does not learn whether the server got
	// the request.
	Server func(Request) *Response
	// Redis answers the commands of all connections, none of which is to a cluster. An error
	// stands for a call without replies.
	Redis func(RedisCommand) (RedisReply, error)
	// Postgres answers the statements of all connections, including BEGIN, COMMIT and ROLLBACK. The
	// data of a COPY is its only parameter. Return a *Refusal to refuse one.
	Postgres func(Statement) (Outcome, error)
	// ResyncOf names the views for which IsResync is true.
	ResyncOf []string
	// ValueTypes has the results of ValueTypes, by the position of the view.
	ValueTypes map[int][]ValueType
	// Rejected has the positions of refused rows.
	Rejected []uint64
	views    []View
	rows     []string
	pulled   int
}

var fake = &Fake{}

// Install makes this the host.
func (host *Fake) Install() { fake = host }

// Batch returns a batch with these chunks of rows, in the JSON of the contract.
func (host *Fake) Batch(views []View, rows ...string) *Batch {
	host.views, host.rows, host.pulled = views, rows, 0
	return &Batch{views: views}
}

func nextJSON(int32, uint32) (string, error) {
	if fake.pulled == len(fake.rows) {
		return "", nil
	}
	fake.pulled++
	return fake.rows[fake.pulled-1], nil
}

func next(int32, uint32) (*Chunk, error) {
	return nil, Permanent("fake", "a native test has no columns")
}

func origin(_ int32, view uint32) string { return fmt.Sprint("origin-", view) }

func isResync(_ int32, view uint32) bool {
	return int(view) < len(fake.views) && slices.Contains(fake.ResyncOf, fake.views[view].Name)
}

func valueTypes(view uint32) []ValueType { return fake.ValueTypes[int(view)] }

func acknowledge(int32, uint64, uint64) {}

func rewind(int32) { fake.pulled = 0 }

func reject(_ int32, position uint64, _, _ string) error {
	fake.Rejected = append(fake.Rejected, position)
	return nil
}

func hashLines(_ int32, lines string) string {
	var hashes strings.Builder
	for line := range strings.SplitSeq(lines, "\n") {
		fmt.Fprintf(&hashes, "%x\n", sha256.Sum256([]byte(line)))
	}
	return hashes.String()
}

var inFlight []Request

// Start sends a request without waiting for the response.
func Start(request Request) (*Exchange, error) {
	inFlight = append(inFlight, request)
	return &Exchange{int32(len(inFlight) - 1)}, nil
}

// Wait waits for the response. Call it once.
func (exchange *Exchange) Wait() (*Response, error) {
	if response := fake.Server(inFlight[exchange.handle]); response != nil {
		return response, nil
	}
	return nil, Unknown("no-answer", "the server did not respond")
}

func redisSend(_ Redis, commands []RedisCommand, _ bool) (replies []RedisReply, _ error) {
	for _, command := range commands {
		reply, err := fake.Redis(command)
		if err != nil {
			return nil, err
		}
		replies = append(replies, reply)
	}
	return replies, nil
}

func redisIsCluster(Redis) (bool, error) { return false, nil }

func redisDeclareACL(Redis, []string) {}

// Log writes a line to the host's log. Neither the message nor the fields may have row values.
func Log(_ Level, message string, fields ...Header) { fmt.Println(message, fields) }
