package durable

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

type testRecord struct {
	Name   string                `json:"name,omitempty"`
	ByID   map[string]testRecord `json:"by_id,omitempty"`
	Listed []testRecord          `json:"listed,omitempty"`
}

func TestUpdateJSONPreservesUnknownFields(t *testing.T) {
	for _, c := range []struct {
		name, stored string
		change       func(*testRecord)
		want         string
	}{
		{"changed field", `{"name":"a","new":9007199254740993}`, func(r *testRecord) { r.Name = "b" }, `{"name":"b","new":9007199254740993}`},
		{"cleared field", `{"name":"a","new":1}`, func(r *testRecord) { r.Name = "" }, `{"new":1}`},
		{"cleared field in another case", `{"Name":"a","new":1}`, func(r *testRecord) { r.Name = "" }, `{"new":1}`},
		{"changed map entry", `{"by_id":{"x":{"name":"a","new":1}}}`, func(r *testRecord) { r.ByID["x"] = testRecord{Name: "b"} },
			`{"by_id":{"x":{"name":"b","new":1}}}`},
		{"deleted map entry", `{"by_id":{"x":{"new":1},"y":{"new":2}}}`, func(r *testRecord) { delete(r.ByID, "x") }, `{"by_id":{"y":{"new":2}}}`},
		{"emptied map", `{"by_id":{"x":{"new":1}}}`, func(r *testRecord) { clear(r.ByID) }, `{}`},
		{"moved element", `{"listed":[{"name":"a","new":1},{"name":"b","new":2}]}`,
			func(r *testRecord) { r.Listed = append(r.Listed[1:], testRecord{Name: "c"}) }, `{"listed":[{"name":"b","new":2},{"name":"c"}]}`},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "state.json")
			if err := os.WriteFile(path, []byte(c.stored), 0o600); err != nil {
				t.Fatal(err)
			}

			var r testRecord
			if err := ReadJSONStrict(path, new(testRecord)); err == nil {
				t.Error("ReadJSONStrict accepted an unknown field")
			}
			if err := UpdateJSON(t.Context(), path, &r, func() error { c.change(&r); return nil }); err != nil {
				t.Fatal(err)
			}

			text, _ := os.ReadFile(path)
			var got bytes.Buffer
			if err := json.Compact(&got, text); err != nil || got.String() != c.want {
				t.Errorf("got %s and error %v, want %s", &got, err, c.want)
			}
		})
	}
}
