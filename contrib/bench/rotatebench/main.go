// Command rotatebench measures how long it takes to rotate the credentials of many
// machines. It runs `fleet rotate --all --wait` against planed with the default intervals.
// The machines run the code of the agent in one process. The result is a JSON document.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/core/protocol/wire"
)

type result struct {
	Schema      string  `json:"schema"`
	Machines    int     `json:"machines"`
	IntervalS   float64 `json:"interval_s"`
	AskedS      float64 `json:"asked_s"`   // seconds until the plane had recorded all requests to rotate; checked every 5 s
	RotatedS    float64 `json:"rotated_s"` // seconds until `fleet rotate --wait` ended
	Exit        int     `json:"exit"`
	NotPresent  int     `json:"not_present"`      // largest number of machines that were absent at the same time
	WidestGapS  float64 `json:"widest_gap_s"`     // longest time between two answered check-ins of one machine
	FailedCheck int64   `json:"failed_checks"`    // number of check-ins that got an error or no response
	PlaneCPUS   float64 `json:"plane_cpu_s"`      // user and system time of planed during the rotation
	StoreBytes  int64   `json:"store_bytes"`      // size of the plane's store after the rotation
	Generation  int64   `json:"least_generation"` // lowest generation after the rotation; 3 is expected
	Most        int64   `json:"highest_generation"`
}

func main() {
	n := flag.Int("machines", 10_000, "number of machines")
	connections := flag.Int("connections", 64, "connections that the machines share")
	interval := flag.Duration("interval", 30*time.Second, "the plane's check interval")
	flag.Parse()
	r, err := measure(context.Background(), *n, *connections, *interval)
	if err != nil {
		log.Fatal(err)
	}
	enc := json.NewEncoder(os.Stdout)
	enc.SetIndent("", "  ")
	enc.Encode(r)
}

func measure(ctx context.Context, n, connections int, interval time.Duration) (*result, error) {
	dir, err := os.MkdirTemp("", "rotatebench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	planed, err := swarm.Build(ctx, dir, "planed")
	if err != nil {
		return nil, err
	}

	if _, err := swarm.Build(ctx, dir, "fleet-host"); err != nil {
		return nil, err
	}

	fleet, err := swarm.Build(ctx, dir, "fleet")
	if err != nil {
		return nil, err
	}

	p, err := swarm.Prepare(ctx, planed, filepath.Join(dir, "data"), n, "--check-interval", interval.String())
	if err != nil {
		return nil, err
	}

	if err := p.Start(ctx); err != nil {
		return nil, err
	}
	defer p.Kill()

	env := []string{"HOME=" + dir, "PATH=" + os.Getenv("PATH"), "FLEET_NO_MUX=1"}
	getenv := func(k string) string {
		for _, kv := range env {
			if v, ok := strings.CutPrefix(kv, k+"="); ok {
				return v
			}
		}
		return ""
	}

	if err := p.Login(ctx, getenv); err != nil {
		return nil, err
	}

	s, err := swarm.Run(p, connections, interval)
	if err != nil {
		return nil, err
	}
	defer s.Stop()

	client, err := p.Client()
	if err != nil {
		return nil, err
	}
	defer client.Close()

	// Every machine replaces its first secret by itself. Wait until all have done so.
	for allRotated := false; !allRotated; {
		time.Sleep(time.Second)
		list, err := client.Machines(ctx, wire.MachineFilter{})
		if err != nil {
			return nil, err
		}
		allRotated = true
		for _, m := range list.Machines {
			allRotated = allRotated && m.Credential.Generation == 2
		}
	}

	time.Sleep(interval / 2) // wait until the check-ins are spread over the interval

	r := &result{Schema: "fleet.rotatebench/v1", Machines: n, IntervalS: interval.Seconds()}
	s.Mark()
	failed, cpu := s.Failed.Load(), cpuOf(p.PID())
	began := time.Now()
	cmd := exec.CommandContext(ctx, fleet, "rotate", "--all", "--wait", "--timeout", "10m", "--jsonl")
	cmd.Env, cmd.Stderr = env, os.Stderr
	done := make(chan error, 1)
	if err := cmd.Start(); err != nil {
		return nil, err
	}

	go func() { done <- cmd.Wait() }()
	for r.RotatedS == 0 {
		select {
		case err := <-done:
			r.RotatedS = time.Since(began).Seconds()
			r.Exit = cmd.ProcessState.ExitCode()
			if err != nil {
				return nil, fmt.Errorf("fleet rotate: %w", err)
			}
		case <-time.After(5 * time.Second): // not more often, because each request adds to the measured load
			list, err := client.Machines(ctx, wire.MachineFilter{})
			if err != nil {
				return nil, err
			}

			asked, absent := true, 0
			for _, m := range list.Machines {
				asked = asked && (m.Requests.Rotate != nil || m.Credential.Generation > 2)
				if m.Presence != wire.Present {
					absent++
				}
			}

			if asked && r.AskedS == 0 {
				r.AskedS = time.Since(began).Seconds()
			}
			r.NotPresent = max(r.NotPresent, absent)
		}
	}

	r.PlaneCPUS = (cpuOf(p.PID()) - cpu).Seconds()
	r.WidestGapS, r.FailedCheck = s.Widest().Seconds(), s.Failed.Load()-failed
	list, err := client.Machines(ctx, wire.MachineFilter{})
	if err != nil {
		return nil, err
	}

	for i, m := range list.Machines {
		if i == 0 {
			r.Generation = m.Credential.Generation
		}
		r.Generation, r.Most = min(r.Generation, m.Credential.Generation), max(r.Most, m.Credential.Generation)
	}

	if st, err := os.Stat(filepath.Join(dir, "data", "plane.db")); err == nil {
		r.StoreBytes = st.Size()
	}

	return r, nil
}

// cpuOf returns the CPU time of a process. The kernel counts it in ticks of 10 ms.
func cpuOf(pid int) time.Duration {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	f := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
	var user, system int64
	fmt.Sscan(f[11], &user)
	fmt.Sscan(f[12], &system)
	return time.Duration(user+system) * 10 * time.Millisecond
}
