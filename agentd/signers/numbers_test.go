package signers

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/system/agentpath"
)

func TestOlderAdditionDoesNotUndoRemoval(t *testing.T) { // R37
	data := t.TempDir()
	line, k := key(t, "a")
	for _, number := range []ChangeNumber{20, 5} { // the machine does not have the key yet, and an older removal arrives too
		if _, err := Remove(data, []string{ssh.FingerprintSHA256(k)}, number); err != nil {
			t.Fatal(err)
		}
	}

	for _, number := range []ChangeNumber{10, 20} {
		if _, err := add(data, []byte(line), false, number); !errors.Is(err, ErrRemovedSince) {
			t.Errorf("addition %d: %v", number, err)
		}
	}

	if added, err := add(data, []byte(line), false, 21); err != nil || len(added) != 1 {
		t.Errorf("add: got added %v, error %v; want 1 entry in added and no error", added, err)
	}
}

func FuzzDamagedRemovalsPreventNoRemoval(f *testing.F) {
	for _, s := range []string{"", "null", `{"a":1`, `{"a":"b"}`} {
		f.Add([]byte(s))
	}

	f.Fuzz(func(t *testing.T, record []byte) {
		data := t.TempDir()
		line, k := key(t, "a")
		err := os.WriteFile(filepath.Join(data, agentpath.RemovedSignersFile), record, 0o600)
		if err == nil {
			_, err = add(data, []byte(line), false, LocalChangeNumber)
		}
		if err == nil {
			_, err = Remove(data, []string{ssh.FingerprintSHA256(k)}, 2)
		}
		if err != nil {
			t.Fatal(err)
		}

		if _, err := add(data, []byte(line), false, 1); !errors.Is(err, ErrRemovedSince) {
			t.Errorf("add: got %v, want ErrRemovedSince", err)
		}
	})
}
