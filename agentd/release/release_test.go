package release

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func newKeeper(dir string) *Keeper {
	return &Keeper{StatePath: filepath.Join(dir, "releases.json"), ChecksDir: filepath.Join(dir, "checks"), OnCurrentChange: func() {}}
}

func succeeded(string) Outcome { return Succeeded }

// install runs the order of a version, which succeeds.
func install(k *Keeper, name, version string, number int64) error {
	if err := k.ReserveAttempt(&wire.Order{Release: &wire.ReleaseMark{Name: name, Version: version, Number: number}}, wire.NewSessionID(), time.Now()); err != nil {
		return err
	}
	err := k.RecordAttempt(name, &HealthScript{Script: []byte("true"), Argv: []wire.Exact{"healthy.sh"}})
	k.ClearStartingMark(name)
	return errors.Join(err, k.ResolveAttempts(succeeded))
}

func TestConcurrentReleasesKeepTheirChecksUpToLimit(t *testing.T) { // R51
	dir := t.TempDir()
	k := newKeeper(dir)
	var orders sync.WaitGroup
	for i := range wire.MaxReleases {
		orders.Go(func() {
			if err := install(k, fmt.Sprint("app", i), "v1", 1); err != nil {
				t.Error(err)
			}
		})
	}
	orders.Wait()

	k = newKeeper(dir)
	if err := install(k, "more", "v1", 1); !errors.Is(err, ErrTooManyReleases) {
		t.Errorf("one more release: %v", err)
	}
	for _, v := range k.Current() {
		if _, _, err := k.ReadHealthScript(v); err != nil {
			t.Errorf("%s: ReadHealthScript failed: %v", v, err)
		}
	}
	if err := errors.Join(install(k, "app1", "v2", 2), install(k, "app0", "", 2), install(k, "more", "v1", 1)); err != nil {
		t.Errorf("after a removal: %v", err)
	}
}

func TestAttemptHoldsItsReleaseUntilItFails(t *testing.T) { // R51
	k := newKeeper(t.TempDir())
	if err := k.ReserveAttempt(&wire.Order{Release: &wire.ReleaseMark{Name: "till", Version: "v3", Number: 3}}, wire.NewSessionID(), time.Now()); err != nil {
		t.Fatal(err)
	}

	failed := func(string) Outcome { return Failed }
	if err := errors.Join(k.ResolveAttempts(failed), install(k, "till", "v2", 2)); !errors.Is(err, ErrBusy) {
		t.Errorf("before the session exists: %v", err)
	}

	k.ClearStartingMark("till")
	if err := errors.Join(k.ResolveAttempts(failed), install(k, "till", "v2", 2)); err != nil {
		t.Errorf("after the failure: %v", err)
	}
}

func TestDamagedRecordIsReportedAndReplaced(t *testing.T) {
	k := newKeeper(t.TempDir())
	if err := os.WriteFile(k.StatePath, []byte(`{"current":`), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := k.Load(); !errors.Is(err, ErrDamaged) {
		t.Errorf("Load returns %v", err)
	}
	if err := install(k, "till", "v1", 1); err != nil || len(k.Current()) != 1 {
		t.Errorf(`install(k, "till", "v1", 1): got %v, error %v; want one current release and no error`, k.Current(), err)
	}
}

func TestMachineRepeatsAndLeavesButTakesNoEarlierEntry(t *testing.T) { // R51
	dir := t.TempDir()
	for i, c := range []struct {
		version       string
		number, entry int64
		again         wire.Exact
		want          error
	}{
		{"v1", 10, 10, "", nil},
		{"v1", 10, 10, "", ErrAlreadyCurrent},
		{"v1", 10, 30, "1", nil},
		{"v1", 10, 10, "1", ErrEntryOlder},
		{"v2", 20, 20, "", ErrEntryOlder},
		{"v2", 20, time.Now().AddDate(1, 0, 0).UnixMilli(), "", ErrFutureVersion},
		{"", 10, 0, "", nil},
		{"v1", 10, 10, "", ErrEntryOlder},
		{"v1", 10, 30, "", nil},
		{"v0", 5, 30, "1", ErrOlderVersion},
	} {
		o := &wire.Order{
			Release: &wire.ReleaseMark{Name: "till", Version: c.version, Number: c.number},
			Env:     map[string]wire.Exact{wire.ReinstallEnvVar: c.again},
		}

		if c.entry != 0 {
			o.Each = wire.PerMachineFile{Digest: "digest"}.WithEntryNumber(c.entry)
		}

		k := newKeeper(dir)
		err := k.ReserveAttempt(o, wire.NewSessionID(), time.Now())
		if err == nil {
			k.ClearStartingMark("till")
			err = k.ResolveAttempts(succeeded)
		}
		if !errors.Is(err, c.want) {
			t.Fatalf("step %d: want %v, got %v", i, c.want, err)
		}
	}
}

func TestNewIDForgetsOnlyVersionsWithPerMachineFiles(t *testing.T) { // R51
	dir := t.TempDir()
	k := newKeeper(dir)
	installSecret := func(number int64) error {
		o := &wire.Order{Release: &wire.ReleaseMark{Name: "vpn", Version: "v1", Number: number}, Each: &wire.PerMachineFile{Digest: fmt.Sprint(number, ".x")}}
		err := k.ReserveAttempt(o, wire.NewSessionID(), time.Now())
		k.ClearStartingMark("vpn")
		return errors.Join(err, k.ResolveAttempts(succeeded))
	}

	wantReleases := func(when, machine string, want int, err error) {
		t.Helper()
		k = newKeeper(dir)
		err = errors.Join(err, k.Load())
		k.ForgetFormerIDVersions(machine)
		if got := k.Current(); err != nil || len(got) != want {
			t.Fatalf("%s: got %v and %v, want %d releases", when, got, err, want)
		}
	}

	wantReleases("after an update", "m_a", 1, installSecret(5))
	wantReleases("after a failed enrollment", "m_a", 1, RecordFormerMachine(dir, "m_a"))
	wantReleases("under a new ID", "m_b", 0, nil)
	wantReleases("after a restart", "m_b", 0, k.ResolveAttempts(succeeded))
	if got := k.ReleasesOfFormerID(); len(got) != 1 || got[0].Number != 5 {
		t.Errorf("got the former versions %v, want number 5", got)
	}
	if got := k.FormerMachineID(); got != "m_a" {
		t.Errorf("got the former ID %q, want m_a", got)
	}

	wantReleases("with the new customer's earlier version", "m_b", 1, installSecret(3))
	if got := k.ReleasesOfFormerID(); len(got) != 0 {
		t.Errorf("got the former versions %v after an installation, want none", got)
	}

	wantReleases("with another release", "m_b", 2, install(k, "till", "v1", 1))
	wantReleases("under a third ID", "m_c", 1, RecordFormerMachine(dir, "m_b"))
}

func TestNewIDForgetsUnnumberedFilesAndRunningOrders(t *testing.T) { // R51
	for name, c := range map[string]struct {
		digest  string
		outcome Outcome // at the enrollment
	}{
		"unnumbered file": {"x", Succeeded},
		"running order":   {"5.x", Undecided},
	} {
		dir := t.TempDir()
		k := newKeeper(dir)
		o := &wire.Order{Release: &wire.ReleaseMark{Name: "vpn", Version: "v1", Number: 5}, Each: &wire.PerMachineFile{Digest: c.digest}}
		err := errors.Join(k.ReserveAttempt(o, wire.NewSessionID(), time.Now()), k.RecordAttempt("vpn", nil))
		k.ClearStartingMark("vpn")
		err = errors.Join(err, k.ResolveAttempts(func(string) Outcome { return c.outcome }), RecordFormerMachine(dir, "m_a"))
		k.ForgetFormerIDVersions("m_b")
		if err := errors.Join(err, k.ResolveAttempts(succeeded)); err != nil || len(k.Current()) != 0 {
			t.Errorf("%s: got %v and %v, want no release", name, k.Current(), err)
		}

		if got := k.ReleasesOfFormerID(); len(got) != 1 {
			t.Errorf("%s: got the former versions %v, want one", name, got)
		}
	}
}
