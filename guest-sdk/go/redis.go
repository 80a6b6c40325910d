package mzsink

import (
	"slices"
	"strings"
)

// Redis is the name of a connection to Redis or Valkey in the operator's configuration.
//
// In a cluster, each command goes to the primary of its first key, and only the commands for one
// slot keep their order. SCAN covers all primaries, so treat its cursor as an opaque string.
type Redis string

// RedisCommand is the name of a command, then its arguments. They may hold any bytes.
type RedisCommand []string

// RedisType says which field of a RedisReply has its value.
type RedisType uint8

// The types of replies, in the order of the contract.
const (
	RedisNil RedisType = iota
	RedisInt
	// RedisString is a bulk string, or a status such as OK.
	RedisString
	// RedisError has a text without the keys and arguments that it quotes. The first word is its
	// code.
	RedisError
	RedisArray
)

// RedisReply is a reply of the server.
type RedisReply struct {
	Type RedisType
	Int  int64
	// Text is the content of a string, which may be any bytes, or the message of an error.
	Text  string
	Items []RedisReply
}

// Do runs one command. An error reply is returned both as the reply and as the error.
func (redis Redis) Do(command ...string) (RedisReply, error) {
	replies, err := redis.Pipeline(command)
	if len(replies) == 0 {
		return RedisReply{}, err
	}
	return replies[0], err
}

// Pipeline sends the commands together, and returns one reply for each. An error reply does not
// stop later commands: all replies are returned, together with the first one's Err. After any other
// error, there are no replies.
func (redis Redis) Pipeline(commands ...RedisCommand) ([]RedisReply, error) {
	return checkReplies(redisSend(redis, commands, false))
}

// Transaction is Pipeline between MULTI and EXEC. If the server refuses to queue a command, none is
// run and each reply is an error. Nothing is rolled back.
func (redis Redis) Transaction(commands ...RedisCommand) ([]RedisReply, error) {
	return checkReplies(redisSend(redis, commands, true))
}

// IsCluster reports whether the connection is to a cluster, where the keys of a script or a
// transaction must be in one slot.
func (redis Redis) IsCluster() (bool, error) { return redisIsCluster(redis) }

// DeclareACL declares the rules that the sink needs, such as ~user:* and +set, for `check` to
// print. It grants nothing.
func (redis Redis) DeclareACL(rules ...string) { redisDeclareACL(redis, rules) }

func checkReplies(replies []RedisReply, err error) ([]RedisReply, error) {
	for _, reply := range replies {
		if reply.Type != RedisError {
			continue
		}
		err = reply.Err()
		// EXECABORT only says that another command of the transaction was refused.
		if !reply.hasCode("EXECABORT") {
			break
		}
	}
	return replies, err
}

// The codes of errors that end without a change to the sink.
var redisTransient = []string{
	"ASK", "BUSY", "CLUSTERDOWN", "EXECABORT", "LOADING", "MASTERDOWN", "MISCONF", "MOVED",
	"NOREPLICAS", "READONLY", "TRYAGAIN",
}

// Err is nil unless the reply is an error. That is retryable during a restart, a failover or a lack
// of memory, and otherwise permanent.
func (reply RedisReply) Err() error {
	if reply.Type != RedisError {
		return nil
	}
	replied := "Redis replied: " + reply.Text
	switch {
	case reply.hasCode("OOM"):
		return Retryable("redis-out-of-memory", "Redis has reached maxmemory; raise it, or delete keys")
	case slices.ContainsFunc(redisTransient, reply.hasCode):
		return Retryable("redis-unavailable", replied)
	case reply.hasCode("NOPERM"), strings.Contains(reply.Text, "ACL failure"),
		strings.Contains(reply.Text, "user executing the script"):
		return Permanent("redis-denied", replied+"; `mz-wasm-sink check` prints the ACL that the sink needs")
	default:
		return Permanent("redis-refused", replied)
	}
}

func (reply RedisReply) hasCode(code string) bool {
	first, _, _ := strings.Cut(reply.Text, " ")
	// Before Redis 7, a script wraps the code: `ERR Error running script ...: -OOM ...`.
	return first == code || strings.Contains(reply.Text, " -"+code+" ")
}

// Converts a case of the contract's redis-error.
func redisFailure(tag uint8, message string) error {
	switch tag {
	case 0:
		return Permanent("redis-denied", message)
	case 1:
		return Retryable("redis-unavailable", message)
	case 2:
		return Unknown("redis-outcome-unknown", message)
	case 3:
		return Permanent("redis-limit", message)
	default:
		return Permanent("redis-invalid", message)
	}
}

// Rebuilds replies from their values in prefix order, in which the Items of an array are not filled
// in yet.
func nestReplies(values []RedisReply) (replies []RedisReply) {
	var next func() RedisReply
	next = func() RedisReply {
		reply := values[0]
		values = values[1:]
		for index := range reply.Items {
			reply.Items[index] = next()
		}
		return reply
	}
	for len(values) > 0 {
		replies = append(replies, next())
	}
	return replies
}
