//go:build wasm

package mzsink

import (
	"runtime"
	"unsafe"
)

//go:wasmimport materialize:sink/redis@0.1.1 pipeline
func hostRedisPipeline(connection string, commands unsafe.Pointer, count uint32, result area)

//go:wasmimport materialize:sink/redis@0.1.1 transaction
func hostRedisTransaction(connection string, commands unsafe.Pointer, count uint32, result area)

//go:wasmimport materialize:sink/redis@0.1.1 is-cluster
func hostRedisIsCluster(connection string, result area)

//go:wasmimport materialize:sink/redis@0.1.1 declare-acl
func hostRedisDeclareACL(connection string, rules unsafe.Pointer, count uint32)

// The tag of the case `bytes` of the contract's argument.
const bytesArgument = 1

func redisSend(redis Redis, commands []RedisCommand, isTransaction bool) ([]RedisReply, error) {
	var pinner runtime.Pinner
	defer pinner.Unpin()
	layout := make([]uint32, 0, 2*len(commands)+1)
	for _, command := range commands {
		arguments := make([]uint32, 0, 3*len(command)+1)
		for _, argument := range command {
			arguments = appendString(append(arguments, bytesArgument), argument, &pinner)
		}
		start := unsafe.SliceData(arguments)
		pinner.Pin(start)
		layout = append(layout, address(start), uint32(len(command)))
	}
	var values []RedisReply
	var err error
	outside(func(result area) {
		start, count := unsafe.Pointer(unsafe.SliceData(layout)), uint32(len(commands))
		if isTransaction {
			hostRedisTransaction(string(redis), start, count, result)
		} else {
			hostRedisPipeline(string(redis), start, count, result)
		}
		if err = readRedisFailure(result); err == nil {
			values = each(result+4, 16, readRedisValue)
		}
	})
	return nestReplies(values), err
}

func readRedisValue(place area) RedisReply {
	reply := RedisReply{Type: RedisType(read[uint8](place))}
	switch value := place + 8; reply.Type {
	case RedisInt:
		reply.Int = read[int64](value)
	case RedisString, RedisError:
		reply.Text = text(value)
	case RedisArray:
		reply.Items = make([]RedisReply, read[uint32](value))
	}
	return reply
}

func readRedisFailure(result area) error {
	if read[uint8](result) == 0 {
		return nil
	}
	return redisFailure(read[uint8](result+4), text(result+8))
}

func redisIsCluster(redis Redis) (isCluster bool, err error) {
	outside(func(result area) {
		hostRedisIsCluster(string(redis), result)
		err = readRedisFailure(result)
		isCluster = err == nil && read[uint8](result+4) != 0
	})
	return
}

func redisDeclareACL(redis Redis, rules []string) {
	var pinner runtime.Pinner
	defer pinner.Unpin()
	layout := make([]uint32, 0, 2*len(rules)+1)
	for _, rule := range rules {
		layout = appendString(layout, rule, &pinner)
	}
	hostRedisDeclareACL(string(redis), unsafe.Pointer(unsafe.SliceData(layout)), uint32(len(rules)))
}
