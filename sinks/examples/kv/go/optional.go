// What a sink may leave out: reading the target back for `mz-wasm-sink verify`, and removing
// everything for `mz-wasm-sink retire`. wit/world.wit exports both.
package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"mzsink"
	_ "mzsink/optional"
)

func (kv *kv) Rows(view *mzsink.View, after string, limit uint32) (mzsink.Page, error) {
	query := fmt.Sprintf("?prefix=%s&limit=%d", escape(view.Name+"/["), limit)
	if after != "" {
		query += "&after=" + escape(after)
	}
	response, err := kv.store.Read(query)
	if err != nil || response.Status == 404 {
		return mzsink.Page{Rows: "[]"}, err
	}
	var page struct {
		Items []struct{ Value json.RawMessage }
		Next  string
	}
	if err := json.Unmarshal(response.Body, &page); err != nil {
		return mzsink.Page{}, err
	}
	rows := make([]string, len(page.Items))
	for index, item := range page.Items {
		rows[index] = string(item.Value)
	}
	return mzsink.Page{Rows: "[" + strings.Join(rows, ",") + "]", Next: page.Next}, nil
}

// The store does not read + as a space.
func escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

func (kv *kv) Belongings() (names []string, _ error) {
	for _, view := range kv.views {
		names = append(names, "keys "+view.Name+"/*")
	}
	return names, nil
}

func (kv *kv) Retire(expected string, keepData bool) error {
	found, err := kv.Checkpoint()
	if err != nil {
		return err
	}
	if found != mzsink.Stored(expected) {
		return mzsink.Conflict(found)
	}
	var prefixes []string
	if !keepData {
		for _, view := range kv.views {
			prefixes = append(prefixes, mzsink.Quote(view.Name+"/["))
		}
	}
	return kv.patch(`{"delete_prefix":[` + strings.Join(prefixes, ",") + `],"set":{"checkpoint":null}}`)
}
