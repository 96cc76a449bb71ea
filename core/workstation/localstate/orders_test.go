package localstate

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestAddressIsKeptAfterPlaneMoves(t *testing.T) {
	d := dirs(t)
	p := login(t, d, "https://a.example", time.Now().Add(time.Hour))
	id := wire.NewMachineID()
	want := AudienceKeyRecord{MachineName: "laptop", Value: "aa.age1", AgentVersion: "2.0.0"}
	if a, err := p.MachineKeys().AudienceKey(id); err != nil || a != (AudienceKeyRecord{}) {
		t.Fatalf("AudienceKey: got %+v, error %v; want no key", a, err)
	}

	if err := p.MachineKeys().SaveAudienceKey(id, want); err != nil {
		t.Fatal(err)
	}

	st, err := os.Stat(filepath.Join(p.dir, audienceKeyDir, id))
	if err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("os.Stat: got %v, error %v; want mode 0600 and no error", st, err)
	}

	if err := p.MachineKeys().SaveAudienceKey("../session", want); err == nil {
		t.Error("a path is accepted as a machine ID")
	}
	if err := p.MoveToURL(t.Context(), d, "https://b.example"); err != nil {
		t.Fatal(err)
	}
	if p, err = d.OpenPlane("https://b.example"); err != nil {
		t.Fatal(err)
	}

	if a, err := p.MachineKeys().AudienceKey(id); err != nil || a != want {
		t.Errorf("AudienceKey: got %+v, error %v; want the stored key", a, err)
	}
}

func TestCommandsOfOldOrdersAreRemoved(t *testing.T) {
	p := login(t, dirs(t), "https://a.example", time.Now().Add(time.Hour))
	records := p.BatchDirs().Records
	now := time.Now()

	keep := func(order string, size int, age time.Duration) {
		t.Helper()
		if err := records.WriteJSON(order, wire.Exact(make([]byte, size))); err != nil {
			t.Fatal(err)
		}
		at := now.Add(-age)
		if err := os.Chtimes(records.Path(order), at, at); err != nil {
			t.Fatal(err)
		}
	}

	keep("new", 0, time.Hour)
	keep("old", 0, recordRetention+time.Hour)
	for i := range 4 { // the size is divided by 6, because JSON encodes a zero byte in six characters
		keep(fmt.Sprint("large-", i), maxRecordBytes/6/3, 2*time.Hour+time.Duration(i)*time.Minute)
	}

	if err := p.BatchDirs().Prune(now); err != nil {
		t.Fatal(err)
	}

	for order, want := range map[string]bool{"new": true, "old": false, "large-0": true, "large-1": true, "large-3": false} {
		if got := Exists(records.Path(order)); got != want {
			t.Errorf("%s is kept: %v, want %v", order, got, want)
		}
	}
}
