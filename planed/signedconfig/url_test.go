package signedconfig

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/rotation"
)

// states is a store with one state.
type states struct{ s rotation.State }

func (s *states) RotationState(context.Context, string) (rotation.State, error) {
	return s.s.Clone(), nil
}

var t0 = time.Unix(1700000000, 0).UTC()

const (
	urlA = "https://a.example"
	urlB = "https://b.example:8443"
)

func statement(t *testing.T, version int64, url string) *rotation.SignedValue {
	t.Helper()
	b, err := json.Marshal(wire.MaterialStatement{Schema: wire.SchemaStatement, Kind: wire.MaterialURL, Version: version, PlaneURLs: []string{urlA, urlB}, NewURL: url,
		SignedAt: wire.HashedTime{Time: t0}})
	if err != nil {
		t.Fatal(err)
	}
	_, s, err := ParseStatement(wire.MaterialURL, rotation.SignedStatement{Statement: string(b), Signature: "x"})
	if err != nil {
		t.Fatal(err)
	}
	return &s
}

func initDir(t *testing.T) (string, datadir.PlaneConfig) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "plane")
	made, err := datadir.Init(t.Context(), datadir.InitOptions{Dir: dir, URL: urlA, Owner: "dana", Now: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	return dir, made.Plane
}

// start loads the URL like a plane that starts.
func start(t *testing.T, dir string, st *states) *URL {
	t.Helper()
	p, err := datadir.LoadPlaneConfig(dir)
	if err != nil {
		t.Fatal(err)
	}

	u := NewURL(dir, p, st)
	primary, secondary, hold, err := u.ReadLocalValues()
	if err == nil {
		_, err = st.s.AdoptLocalValues(primary, secondary, t0)
	}
	if err != nil {
		t.Fatal(err)
	}

	hold()
	u.ActivateVersions(st.s)
	return u
}

// The plane is restarted after each step of a rotation. It must then accept the
// same URLs as before.
func TestURLRotationSurvivesRestartAtEveryStep(t *testing.T) { // R26
	for _, back := range []bool{false, true} {
		dir, _ := initDir(t)
		st := &states{rotation.State{Kind: wire.MaterialURL}}
		u := start(t, dir, st)

		judge := func(host string, retiring, refused bool) {
			t.Helper()
			if a, b := u.HostRetirementStatus(host); a != retiring || b != refused {
				t.Errorf("at %s in step %s: retiring %t, refused %t", host, st.s.Run.Step, a, b)
			}
		}

		if v := u.ActivateVersions(st.s); !slices.Equal(v, []int64{1}) {
			t.Fatalf("ActivateVersions: got %v, want [1]", v)
		}
		if _, err := st.s.Start(rotation.StartRequest{SignedNewValue: statement(t, 2, urlB)}, t0); err != nil {
			t.Fatal(err)
		}

		u = start(t, dir, st)
		h, err := u.PrepareVersion(2)
		if err != nil || st.s.RecordNewDigest(h) != nil {
			t.Fatalf("PrepareVersion(2): got %v, want the new value made and recorded", err)
		}

		u = start(t, dir, st)
		if v := u.ActivateVersions(st.s); !slices.Equal(v, []int64{1}) {
			t.Fatal("the new URL is reported as ready before an owner reached it", v)
		}
		if u.RecordOwnerReachedHost("c.example") || !u.RecordOwnerReachedHost("B.example:8443") || u.RecordOwnerReachedHost("b.example:8443") {
			t.Fatal("RecordOwnerReachedHost must report only the first request to the new URL")
		}

		if v := u.ActivateVersions(st.s); !slices.Equal(v, []int64{1, 2}) {
			t.Fatalf("ActivateVersions: got %v, want [1 2]", v)
		}

		st.s.Run.Step = wire.StepRoll
		u = start(t, dir, st)
		judge("a.example", true, false)
		judge("a.example:443", true, false)
		judge("b.example:8443", false, false)
		if v, ok := u.Target().VersionToFetch(0); !ok || v != 2 || u.Advertised() != urlB {
			t.Fatalf("VersionToFetch(0): got %v, %v; want version 2 at the new URL", v, u.Advertised())
		}

		from, to, version := "a.example", "b.example:8443", int64(2)
		if back {
			if _, err := st.s.Abort("person:dana", statement(t, 3, urlA), t0); err != nil {
				t.Fatal(err)
			}
			from, to, version = to, from, 3
			u = start(t, dir, st)
			judge(from, true, false)
		}

		st.s.Run.Step = wire.StepNarrow
		u = start(t, dir, st)
		judge(from, false, true)
		judge(to, false, false)
		u.IsHostRefused = func(_ context.Context, host string) (bool, error) {
			_, refused := u.HostRetirementStatus(host)
			return refused, nil
		}
		if err := u.VerifyRefused(t.Context(), st.s.RetiringVersion()); err != nil {
			t.Fatal(err)
		}

		st.s.Run.RefusalProvedAt = t0
		if u.HoldsOnlyVersion(version) {
			t.Fatal("the engine would end the rotation without writing plane.json")
		}

		if err := u.EraseAllExcept(version); err != nil {
			t.Fatal(err)
		}
		if got := u.InPlaneFile(); got != "https://"+to {
			t.Errorf("the rotation can end now, but the plane says that it uses %s", got)
		}

		// The plane is killed after it wrote plane.json, but before the store recorded the end of
		// the rotation.
		u = start(t, dir, st)
		if !u.HoldsOnlyVersion(version) {
			t.Fatal("the wrong URL is in plane.json")
		}

		judge(from, false, true)
		st.s.Advance(rotation.Facts{AllErasedOldValue: true}, t0)
		if st.s.Running() {
			t.Fatalf("rotation: got %+v, want it finished", st.s.Run)
		}

		u = start(t, dir, st)
		judge(from, false, true)
		judge(to, false, false)

		p, err := datadir.LoadPlaneConfig(dir)
		if err != nil || "https://"+to != p.URL || u.Advertised() != p.URL || !slices.Equal(p.FormerURLs, []string{"https://" + from}) {
			t.Fatalf("LoadPlaneConfig: got %+v, error %v; want the new URL, with the old one as its only former URL", p, err)
		}

		if v, ok := u.Target().VersionToFetch(1); !ok || v != version {
			t.Fatal("a machine that slept is not told to move", v)
		}
	}
}

// Prove must fail if the new URL is refused too, because then the plane is down and the refusal of the old URL proves
// nothing.
func TestProveFailsDuringOutage(t *testing.T) { // R26
	dir, _ := initDir(t)
	st := &states{rotation.State{Kind: wire.MaterialURL}}
	u := start(t, dir, st)
	if _, err := st.s.Start(rotation.StartRequest{SignedNewValue: statement(t, 2, urlB)}, t0); err != nil {
		t.Fatal(err)
	}

	h, err := u.PrepareVersion(2)
	if err != nil || st.s.RecordNewDigest(h) != nil {
		t.Fatalf("PrepareVersion(2): got %v, want the new value made and recorded", err)
	}

	st.s.Run.Step = wire.StepNarrow
	u.ActivateVersions(st.s)
	for name, present := range map[string]func(context.Context, string) (bool, error){
		"all refused":  func(context.Context, string) (bool, error) { return true, nil },
		"none refused": func(context.Context, string) (bool, error) { return false, nil },
		"no answer":    func(context.Context, string) (bool, error) { return false, errors.New("no answer") },
	} {
		u.IsHostRefused = present
		if err := u.VerifyRefused(t.Context(), 1); err == nil {
			t.Errorf("%s: proved", name)
		}
	}
}

// A person changes the URL in plane.json.
func TestManuallyChangedURLIsUsed(t *testing.T) { // R26
	dir, _ := initDir(t)
	st := &states{rotation.State{Kind: wire.MaterialURL}}
	start(t, dir, st)
	if _, err := datadir.UpdatePlaneConfig(dir, func(p *datadir.PlaneConfig) { p.URL = urlB }); err != nil {
		t.Fatal(err)
	}

	u := start(t, dir, st)
	if st.s.CurrentVersion != 2 || u.Advertised() != urlB {
		t.Fatalf("start(dir, st): got %+v, want version 2 at the new URL", st.s)
	}

	// Without a statement, no machine is refused or told to move.
	if _, refused := u.HostRetirementStatus("a.example"); refused {
		t.Error("a URL is refused")
	}
	if _, ok := u.Target().VersionToFetch(0); ok {
		t.Error("machines are told to move")
	}
}
