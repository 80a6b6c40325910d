//go:build !wasm

package main

import (
	"slices"
	"testing"

	"mzsink"
)

func TestABatchIsStoredWithItsCheckpointLast(t *testing.T) {
	var changes []string
	host := &mzsink.Fake{Server: func(request mzsink.Request) *mzsink.Response {
		if request.Method == "GET" {
			return &mzsink.Response{Status: 404}
		}
		changes = append(changes, string(request.Body))
		return &mzsink.Response{Status: 204, Headers: []mzsink.Header{{Name: "etag", Value: `"1"`}}}
	}}
	host.Install()
	column := mzsink.Column{Name: "id", Type: mzsink.Int32}
	views := []mzsink.View{{Name: "items", Columns: []mzsink.Column{column}, Key: []uint32{0}}}
	sink := &kv{}
	context := &mzsink.Context{Config: `{"url": "http://kv", "store": "test"}`, Views: views}
	found, err := sink.Open(context)
	if err != nil || found.Exists {
		t.Fatal(found, err)
	}
	batch := host.Batch(views, `[{"i":0,"view":0,"ts":1,"ord":0,"op":"put","n":1,"row":{"id":7}},`+
		`{"i":1,"view":0,"ts":1,"ord":1,"op":"delete","n":1,"row":{"id":8}}]`)
	if err := sink.Write(batch, found, "next"); err != nil {
		t.Fatal(err)
	}
	expected := []string{
		`{"set":{"items/[\"7\"]":{"id":7},"items/[\"8\"]":null}}`,
		`{"set":{"checkpoint":"next"}}`,
	}
	if !slices.Equal(changes, expected) {
		t.Error(changes)
	}
}
