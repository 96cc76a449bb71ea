package bolt

import (
	"errors"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

func TestOpenRefusesDamagedRow(t *testing.T) {
	for _, row := range []string{`{"index":200000000}`, `{"index":`} {
		path := filepath.Join(t.TempDir(), "db")
		s, err := Open(path, Options{Create: true})
		if err != nil {
			t.Fatal(err)
		}

		err = s.submitWithTimeout(t.Context(), func(x *tx) error { return x.put(bucketMachine, []byte(wire.NewMachineID()), []byte(row)) })
		if err := errors.Join(err, s.Close()); err != nil {
			t.Fatal(err)
		}

		if _, err := Open(path, Options{}); !errors.As(err, new(*store.DamagedError)) {
			t.Errorf("%s: got %v, want a damaged store", row, err)
		}
	}
}
