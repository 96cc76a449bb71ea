package kvstore

import (
	"encoding/json"
	"reflect"
	"testing"

	jsonv1 "github.com/go-json-experiment/json/v1"

	"fleet.example/fleet/core/protocol/wire"
)

// FuzzDecodersAgree checks that the decoder of stored records reads the same values as encoding/json, which writes them.
func FuzzDecodersAgree(f *testing.F) {
	for _, s := range []string{
		`{"index":1,"owner":"dana","admitted_at":"2026-01-02T03:04:05.6Z","told":{"body":"AAAA","os":"linux","capacity":{"load":1.5}}}`,
		`{"OWNER":"a","name":"b","name":"\ud800` + "\xff" + `","labels":{"a":"1"},"labels":{"b":null},"told":null,"new":[{}]}`,
		`{"credential":{"superseded":["00"]}}`, `{"index":-1}`, `{"seq":1,"actor":"<a>"}`, `{"seq":1.5}`, `{} {}`, `{"owner":`, `null`, ``,
	} {
		f.Add([]byte(s))
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		checkDecodersAgree[machineRecord](t, b)
		checkDecodersAgree[wire.AuditEntry](t, b)
	})
}

func checkDecodersAgree[T any](t *testing.T, b []byte) {
	var got, want T
	err, wantErr := jsonv1.Unmarshal(b, &got), json.Unmarshal(b, &want)
	if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(got, want) {
		t.Errorf("%q: got %+v, %v; want %+v, %v", b, got, err, want, wantErr)
	}
}
