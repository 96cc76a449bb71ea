package servicestate

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestMachineTriesEachVersionOnce(t *testing.T) {
	warned := State{AppliedVersionID: "a", OutdatedWarning: &wire.Blocker{}}
	for _, c := range []struct {
		name, file  string
		state       State
		retry, want bool
	}{
		{"released install", "other", State{}, false, true},
		{"applied", File, State{AppliedVersionID: "a"}, true, false},
		{"files of another version", File, State{AppliedVersionID: "b"}, false, true},
		{"already tried", File, warned, false, false},
		{"restarted by a user", File, warned, true, true},
		{"interrupted", JournalFile, State{}, false, true},
	} {
		data := t.TempDir()
		if err := os.WriteFile(filepath.Join(data, c.file), c.state.Encode(), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := NeedsApply(data, "a", c.retry); got != c.want {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
}

func FuzzStateSurvivesRewrite(f *testing.F) {
	f.Add(State{AppliedVersionID: "a", WrittenFiles: []FileHash{HashFile("/unit", nil)}}.Encode())
	f.Add([]byte(`{"written":[null],"outdated":7}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		once := Parse(b).Encode()
		if twice := Parse(once).Encode(); len(once) <= MaxSize && !bytes.Equal(once, twice) {
			t.Errorf("%s became %s", once, twice)
		}
	})
}
