package wire

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"
)

func FuzzMachineJSON(f *testing.F) {
	everyField, err := os.ReadFile("testdata/machine.golden")
	if err != nil || json.NewDecoder(bytes.NewReader(everyField)).Decode(new(Machine)) != nil {
		f.Fatal("cannot read the golden machine:", err)
	}

	f.Add(everyField)
	// Leave out each field in turn, so that it has its zero value. This reveals if AppendJSON writes one field's
	// value under another field's name.
	for line := range bytes.Lines(everyField) {
		f.Add(bytes.Replace(everyField, line, nil, 1))
	}

	f.Add([]byte(`{}`))
	f.Add([]byte(`{"name":"<\"\\\n\u2028ö\u007f","labels":{"b":"","a":"x"},"interval_s":1e-7,"last_check_age_s":-1e30,"readiness":{"blockers":[{},{}]}}`))
	f.Add([]byte(`{"labels":{},"readiness":{"blockers":[]},"agent":{"answers":["a","b"]}}`))

	f.Fuzz(func(t *testing.T, doc []byte) {
		var m Machine
		if json.NewDecoder(bytes.NewReader(doc)).Decode(&m) != nil {
			return
		}
		if got, want := m.AppendJSON(nil), jsonBuffer(nil).marshalFallback(&m); !bytes.Equal(got, want) {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	})
}
