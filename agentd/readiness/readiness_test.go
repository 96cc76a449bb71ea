package readiness

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
)

// keeper returns a Keeper whose probe program is a shell script.
func keeper(t *testing.T, script string) (*Keeper, *int, func(string)) {
	t.Helper()
	program := filepath.Join(t.TempDir(), "probes")
	write := func(s string) {
		if err := os.WriteFile(program+".new", []byte("#!/bin/sh\n"+s+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(program+".new", program); err != nil {
			t.Fatal(err)
		}
	}

	write(script)
	changed := 0
	k := &Keeper{ProbesProgram: program, DataDir: t.TempDir(), DetectAgentBlockers: func() []wire.Blocker { return nil }, WriteFacts: func() {},
		OnBlockerChange: func() { changed++ }, Log: hclog.NewNullLogger()}
	k.Init()
	return k, &changed, write
}

const clean = `echo '{"schema":"fleet.findings/v1","probes":[{"name":"host","ok":true,"findings":[]}]}'`
const lingers = `echo '{"schema":"fleet.findings/v1","probes":[{"name":"host","ok":true,"findings":[{"code":"linger_disabled","severity":"block"}]}]}'`

func codes(k *Keeper) (out []string) {
	s, _ := k.CheckInReport()
	if s == nil {
		return nil
	}
	out = []string{}
	for _, b := range s.Blockers {
		out = append(out, b.Code)
	}
	return out
}

func TestFailedProbesDoNotMeanReady(t *testing.T) { // R15
	for name, script := range map[string]string{
		"fails":           "exit 1",
		"garbage":         "echo hello",
		"another schema":  `echo '{"schema":"x"}'`,
		"one probe fails": `echo '{"schema":"fleet.findings/v1","probes":[{"name":"host","ok":false,"error":"no"},{"name":"other","ok":true,"findings":[]}]}'`,
		"too much":        "head -c 3000000 /dev/zero",
	} {
		k, _, _ := keeper(t, script)
		k.probe(t.Context())
		blockers, probed := k.Blockers()
		if !probed || len(blockers) != 1 || blockers[0].Code != wire.CodeProbeFailed || !blockers[0].Blocks() || wire.BlocksOrders(blockers[0].Code) {
			t.Errorf("%s: probed %v, %+v", name, probed, blockers)
		}
	}

	k, changed, _ := keeper(t, clean)
	k.RecheckAgentBlockers()
	if s, own := k.CheckInReport(); s != nil || own != nil || *changed != 0 {
		t.Fatal("readiness before the first run")
	}

	k.probe(t.Context())
	if s, _ := k.CheckInReport(); s == nil || len(s.Blockers) != 0 || *changed != 1 {
		t.Fatalf("%+v, %d changes", s, *changed)
	}
}

func TestOutputOfProbesIsLoggedOnce(t *testing.T) {
	k, _, _ := keeper(t, `echo "panic: a bug at 0x$$" >&2; `+clean)
	var log strings.Builder
	k.Log = hclog.New(&hclog.LoggerOptions{Output: &log})
	k.probe(t.Context())
	k.probe(t.Context())
	if n := strings.Count(log.String(), "panic: a bug"); n != 1 {
		t.Errorf("logged %d times: %s", n, log.String())
	}
}

func TestOnlyOwnBlockersAreReportedBeforeProbes(t *testing.T) { // R15
	k, _, write := keeper(t, "exit 1")
	own := []wire.Blocker{{Code: "draining"}}
	k.DetectAgentBlockers = func() []wire.Blocker { return own }
	k.RecheckAgentBlockers()
	if s, covers := k.CheckInReport(); s == nil || len(s.Blockers) != 1 || !slices.Equal(covers, []string{"draining"}) {
		t.Fatalf("%+v, covers %v", s, covers)
	}

	own = nil
	k.RecheckAgentBlockers()
	if s, covers := k.CheckInReport(); s != nil || !slices.Equal(covers, []string{"draining"}) {
		t.Fatalf("%+v, covers %v", s, covers)
	}

	write(clean)
	k.probe(t.Context())
	if s, covers := k.CheckInReport(); s == nil || covers != nil {
		t.Fatalf("%+v, covers %v", s, covers)
	}
}

func TestFailedProbeKeepsItsLastResult(t *testing.T) { // R30
	k, changed, write := keeper(t, lingers)
	k.probe(t.Context())
	write("exit 1")
	k.probe(t.Context())
	if got := codes(k); !slices.Equal(got, []string{"linger_disabled"}) || *changed != 1 {
		t.Fatalf("after one failure: %v, %d changes", got, *changed)
	}

	for _, script := range []string{`echo '{"schema":"fleet.findings/v1","probes":[{"name":"host","ok":false,"error":"no"}]}'`, "echo garbage"} {
		write(script)
		k.probe(t.Context())
		blockers, _ := k.Blockers()
		if got := codes(k); !slices.Equal(got, []string{"linger_disabled", wire.CodeProbeFailed}) || blockers[1].Blocks() || *changed != 2 {
			t.Fatalf("%s: %+v, %d changes", script, blockers, *changed)
		}
	}

	write(clean)
	k.probe(t.Context())
	if got := codes(k); len(got) != 0 || *changed != 3 {
		t.Fatalf("%v, %d changes", got, *changed)
	}
}

func TestRequestedRunShowsFirstFailure(t *testing.T) { // R15
	k, _, write := keeper(t, clean)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { k.Run(ctx) })
	defer running.Wait()
	defer cancel()

	if err := k.ProbeNow(ctx); err != nil || len(codes(k)) != 0 {
		t.Fatalf("a working probe: got %v, %v", codes(k), err)
	}

	write(`echo '{"schema":"fleet.findings/v1","probes":[{"name":"host","ok":false,"error":"too slow"}]}'`)
	err := k.ProbeNow(ctx)
	if got, _ := k.Blockers(); err != nil || len(got) != 1 || got[0].Blocks() || got[0].Detail != "the probe host failed: too slow" {
		t.Errorf("got %+v, %v; want a warning that names the probe", got, err)
	}
}

func TestFindingsCountBesideFailedProbe(t *testing.T) { // R30
	k, _, _ := keeper(t, `echo '{"schema":"fleet.findings/v1","probes":[{"name":"gpu","ok":false,"error":"no driver"},`+
		`{"name":"host","ok":true,"findings":[{"code":"disk_floor"}]}]}'`)
	k.probe(t.Context())
	blockers, _ := k.Blockers()
	if !slices.Equal(codes(k), []string{"disk_floor", wire.CodeProbeFailed}) || blockers[1].Detail != "the probe gpu failed: no driver" {
		t.Errorf("Blockers: got %+v, want disk_floor and the failed gpu probe", blockers)
	}
}

func TestBlockerKeepsItsTime(t *testing.T) {
	k, changed, _ := keeper(t, lingers)
	k.probe(t.Context())
	first, probed := k.Blockers()
	k.probe(t.Context())
	again, _ := k.Blockers()
	if !probed || len(again) != 1 || !again[0].Since.Equal(first[0].Since.Time) || *changed != 1 {
		t.Fatalf("Blockers: got first %v, again %v, %v; want the same blocker with its first time, and one change", first, again, *changed)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"schema":"fleet.findings/v1","probes":[{"name":"x","ok":true,"findings":[{"code":"a b"}]}]}`))
	f.Fuzz(func(t *testing.T, in []byte) {
		doc, err := parseFindings(in)
		if err != nil {
			return
		}
		for _, p := range doc.Probes {
			for _, f := range p.Findings {
				if wire.CheckName(f.Code) != nil {
					t.Fatalf("code %q", f.Code)
				}
			}
		}
	})
}
