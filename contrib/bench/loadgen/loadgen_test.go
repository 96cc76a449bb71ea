//go:build integration

package main

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/core/protocol/wire"
)

// small runs a scenario with twelve machines, and returns the saved report. A wrong machine state in the report does
// not fail the test, because on a busy computer the check-ins can really be late.
func small(t *testing.T, planed string, s scenario, flags ...string) (r report) {
	out := t.TempDir()
	o, err := parse(append(append(strings.Fields("-machines 12 -interval 600ms -rate 12 -mtls 0.25 -work 0.25 -outage 5s -delay 20ms -logins 5"),
		"-planed", planed, "-out", out), flags...), io.Discard)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := pgtest.Bin(); err != nil && (o.replicas > 0 || s.name == slowDatabase) {
		t.Skip(err)
	}

	o.scenarios = []scenario{s}
	result := playAll(t.Context(), o, t.Output())
	read := func(suffix string) []byte {
		b, err := os.ReadFile(filepath.Join(out, s.name+suffix))
		if err != nil {
			t.Fatalf("os.ReadFile failed: result %v, %v", result, err)
		}
		return b
	}

	var plot struct {
		Curves []struct{} `xml:"polyline"`
	}
	if err := errors.Join(json.Unmarshal(read(".json"), &r), xml.Unmarshal(read(".svg"), &plot)); err != nil {
		t.Fatal(err)
	}
	if len(plot.Curves) < len(panels) || string(read(".txt")) != r.text() || errors.Is(result, errWrong) != (r.Wrong != wrong{}) {
		t.Errorf("the reports disagree: %d curves, result %v, text %s", len(plot.Curves), result, read(".txt"))
	}

	return r
}

func TestScenarios(t *testing.T) { // R9, R19
	planed, err := swarm.Build(t.Context(), t.TempDir(), "planed")
	if err != nil {
		t.Fatal(err)
	}

	var wg sync.WaitGroup // the scenarios mostly wait, so all of them run at once
	defer wg.Wait()

	sound := func(name string, s scenario, flags ...string) {
		t.Run(name, func(t *testing.T) {
			r := small(t, planed, s, flags...)
			if w := r.Wrong; w.Clones+w.Doubled+w.Unfinished > 0 || r.MutualTLS != 3 || r.Orders == 0 {
				t.Errorf("%+v, %d machines use mutual TLS, %d orders", w, r.MutualTLS, r.Orders)
			}

			answered, unanswered, commands := 0, 0, 0
			for _, x := range r.Samples {
				if x.AtS > r.EventEndS {
					answered += x.Answered
				}
				unanswered, commands = unanswered+x.Unanswered, commands+x.Commands
			}

			if answered == 0 || commands == 0 || s.name == "outage" && unanswered == 0 {
				t.Errorf("%d checks were answered after the event, %d got no answer, and %d commands succeeded", answered, unanswered, commands)
			}
			if r.IntervalS != 1 {
				t.Errorf("the interval is %g s, want 1 s for 12 machines at 12 checks per second", r.IntervalS)
			}
		})
	}

	for _, s := range scenarios {
		wg.Go(func() { sound(s.name, s) })
	}

	wg.Go(func() { sound("replicas", scenarios[1], "-replicas", "3") })
	// This run disables mutual TLS. With mutual TLS, the plane can refuse a check if it restarts during a rotation.
	// See "Wrong states" in the comment of the package.
	wg.Go(func() {
		t.Run("no check is refused", func(t *testing.T) {
			if r := small(t, planed, scenarios[1], "-mtls", "0"); r.Wrong.Refused > 0 {
				t.Errorf("Wrong = %+v, want Wrong.Refused at most 0", r.Wrong)
			}
		})
	})

	t.Run("absent machines are reported", func(t *testing.T) {
		if r := small(t, planed, scenario{name: "silence", event: silence}); r.Wrong.Absent == 0 {
			t.Errorf("Wrong = %+v, want Wrong.Absent other than 0", r.Wrong)
		}
	})
}

// silence stops the machines until the plane reports one as absent. The report assumes that all machines keep
// running, so it counts the absence as a mistake of the plane.
func silence(r *run, ctx context.Context) error {
	r.swarm.Stop()
	defer r.swarm.Boot(0)
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for sleep(ctx, 100*time.Millisecond) == nil {
		if m, _ := r.client.Machine(ctx, r.id(0)); m.Presence == wire.Absent {
			return r.pollOverview(ctx)
		}
	}
	return ctx.Err()
}

func TestSummaryFindsSecondPeak(t *testing.T) {
	r := report{IntervalS: 2, EventS: 2, EventEndS: 3}
	for i, n := range []int{90, 110, 0, 500, 200, 95, 150, 100, 1} {
		r.Samples = append(r.Samples, sample{AtS: float64(i + 1), LengthS: 1, Answered: n, Wrong: wrong{Absent: i % 3, Refused: 1}})
	}
	if r.summarize(); r.SteadyRate != 100 || r.PeakRate != 500 || r.LaterLowRate != 95 || r.LaterHighRate != 150 || r.Wrong != (wrong{Absent: 2, Refused: 9}) {
		t.Errorf("summary: got %v, want rates of 100, 500, 95 and 150, with 2 absent and 9 refused", r.text())
	}
}

func TestBadArgumentsAreRefused(t *testing.T) {
	for _, line := range []string{"storm", "-machines 0", "-mtls 2", "-work NaN", "-interval 1ms", "-replicas -1", "steady -machines 5"} {
		if _, err := parse(strings.Fields(line), io.Discard); err == nil {
			t.Errorf("%q was accepted", line)
		}
	}
}
