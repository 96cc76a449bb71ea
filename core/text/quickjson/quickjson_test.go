package quickjson

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

// sample has every kind of field, including those that only encoding/json can decode.
type sample struct {
	wire.Machine
	Small uint8      `json:"small"`
	Text  netip.Addr `json:"text"`
	Bytes []byte     `json:"bytes,omitempty"`
	Any   any        `json:"any,omitempty"`
	Self  *sample    `json:"self,omitempty"`
}

func machineJSON() []byte {
	at := wire.TimeOrNil(time.Unix(1e9, 0))
	b, _ := json.Marshal(wire.Machine{ID: "m_a", Labels: map[string]string{"a": "", "b": "c"}, LastCheck: at, LastCheckAgeS: new(0.25), Accepting: true,
		Readiness: wire.MachineReadiness{Blockers: []wire.Blocker{{Detail: "\"größer\" <\n", Since: at}, {}}}, Capacity: &wire.Capacity{CPUs: -1}})
	return b
}

func TestRowsOfListsNeedNoFallback(t *testing.T) {
	entry, _ := json.Marshal(wire.AuditEntry{Seq: 1, Detail: map[string]string{"to": "web"}})
	if machine, audit := DecodeFastOnly(machineJSON(), new(wire.Machine)), DecodeFastOnly(entry, new(wire.AuditEntry)); !machine || !audit {
		t.Errorf("machine: %t, audit entry: %t", machine, audit)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(machineJSON())
	for _, s := range []string{``, `null`, `{}`, `{} `, `{}x`, `{"id":"a",}`, `{"ID":"a"}`, `{"id":"a","id":null}`, `{"name":"a","id":"b"}`, `{"id":"\`,
		"{\"id\":\"\xff\"}", "{\"id\":\"\n\"}", `{"id":"\ud800"}`, `{"small":256}`, `{"small":01}`, `{"small":-0}`, `{"small":1.0}`, `{"interval_s":1.}`,
		`{"interval_s":-1e3}`, `{"text":"::1"}`, `{"text":"x"}`, `{"bytes":"YQ=="}`, `{"bytes":[1,2]}`, `{"bytes":[]}`, `{"any":1}`, `{"self":{"self":null}}`,
		`{"labels":{"a":"b","a":"c"}}`, `{"labels":{"a":null}}`, `{"last_check":"x"}`, `{"accepting":truefalse}`} {
		f.Add([]byte(s))
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		got, want := sample{Small: 9}, sample{}
		gotErr, wantErr := Decode(b, &got), json.Unmarshal(b, &want)
		if (gotErr == nil) != (wantErr == nil) || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, %v; want %+v, %v", b, got, gotErr, want, wantErr)
		}
	})
}

func BenchmarkDecode(b *testing.B) {
	data := machineJSON()
	b.Run("quickjson", func(b *testing.B) {
		for b.Loop() {
			Decode(data, new(wire.Machine))
		}
	})
	b.Run("encoding/json", func(b *testing.B) {
		for b.Loop() {
			json.Unmarshal(data, new(wire.Machine))
		}
	})
}
