package team

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestEachTheftKeepsItsRecord(t *testing.T) { // R63
	const plane = "https://plane.example"
	state := t.TempDir()
	wantIDs := func(want ...string) []*Incident {
		t.Helper()
		all, err := LoadIncidents(state, plane)
		must(t, err)

		var got []string
		for _, r := range all {
			got = append(got, r.ID)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got the records %q, want %q", got, want)
		}
		return all
	}

	// 0.1.0-3948 has one file for each plane.
	const released = `{"id":"a","theft":{"member":"dana","since":"2026-01-31T08:00:00Z","keys":["A"]},"old":{"root":"r"},"command":"fleet team stolen dana"}`
	must(t, os.Mkdir(filepath.Join(state, "key-changes"), 0o700))
	must(t, os.WriteFile(incidentStem(state, plane)+".json", []byte(released), 0o600))
	danas := wantIDs("a")[0]
	if danas.Old.RootPin != "r" || danas.Theft.Member != "dana" || danas.Command == "" {
		t.Errorf("got %+v", danas)
	}

	must(t, (&Incident{ID: "b", Theft: &Theft{Member: "eve", Keys: []string{"E"}}, IsFinished: true}).Save(state, plane))
	must(t, (&Incident{ID: "c", Theft: &Theft{Member: "dana", Keys: []string{"B", "A"}}}).Save(state, plane))
	wantIDs("b", "c", "a")

	must(t, danas.Save(state, plane))
	wantIDs("a", "b", "c")

	colleagues := &Incident{ID: "d", Theft: danas.Theft, Old: danas.Old}
	must(t, colleagues.Save(state, plane))
	wantIDs("b", "c", "d")
}
