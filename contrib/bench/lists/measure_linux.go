package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

const (
	rounds   = 11 // for short commands
	anyLines = -1
)

func (b *bench) commands() error {
	name := nameOf(b.machines / 2)
	for _, c := range []struct {
		args          string
		rounds, lines int
	}{
		{"show " + name, rounds, anyLines},
		{"ls -l rack=7", rounds, 101},
		{"", rounds, anyLines},
		{"audit --since 1m", rounds, anyLines},
		{"audit --jsonl --machine " + name, 3, anyLines},
		{"ls --jsonl", 1, b.machines},
		{"ls --json", 1, anyLines},
		{"ls", 1, b.machines + 1},
		{"ls --sort load", 1, b.machines + 1},
		{"audit --json", 1, anyLines},
	} {
		if b.short && c.rounds == 1 {
			continue
		}
		if err := b.measure("fleet "+c.args, c.rounds, c.lines, "fleet", strings.Fields(c.args)...); err != nil {
			return err
		}
	}

	return errors.Join(b.showAtOnce(), b.deletions())
}

func (b *bench) showAtOnce() error {
	var times []time.Duration
	used := b.watchCPU()
	for range rounds {
		var group errgroup.Group
		began := time.Now()
		for i := range 50 {
			group.Go(func() error { return quietly(b.command("fleet", "show", nameOf(i*b.machines/50))) })
		}
		if err := group.Wait(); err != nil {
			return err
		}
		times = append(times, time.Since(began))
	}

	report("fleet show, 50 at once", median(times), 0, used(rounds))
	return nil
}

// deletions measures two runs of `fleet delete` on `lot` machines each. One selects the machines by label, and the
// other by name. Half of the machines have links.
func (b *bench) deletions() error {
	ctx := context.Background()
	plane, err := localstate.DirsOf(func(k string) string { return map[string]string{"HOME": b.dir}[k] }).OpenPlane("")
	if err != nil {
		return err
	}

	token, err := plane.Login().SessionToken()
	if err != nil {
		return err
	}

	client, err := planeclient.New(planeclient.Options{URL: plane.URL(), RootsPEM: plane.RootsPEM(), Token: token})
	if err != nil {
		return err
	}
	defer client.Close()

	for n, by := range []string{"label", "name"} {
		selector := fmt.Sprint("lot=", n)
		machines, err := client.MachineNamesAndIDs(ctx, wire.MachineFilter{LabelSelector: selector})
		args := []string{"delete"}

		var group errgroup.Group
		for i, m := range machines {
			if args = append(args, m.Name); i%2 == 0 {
				group.Go(func() error {
					return plane.Links().Save(ctx, localstate.Link{MachineID: m.ID, MachineName: m.Name, Host: m.Name + ".example", Account: "ops"})
				})
			}
		}

		if by == "label" {
			args = []string{"delete", "--yes", "-l", selector}
		}
		if err := errors.Join(err, group.Wait(), b.measure("fleet delete, 10,000 by "+by+", 5,000 links", 1, lot, "fleet", args...)); err != nil {
			return err
		}
		if links, err := plane.Links().All(); err != nil || len(links) > 0 {
			return errors.Join(err, fmt.Errorf("%d links are left", len(links)))
		}
	}

	return nil
}

// measure reports the median time and the peak memory of a command. The command must print the given number of lines.
func (b *bench) measure(title string, rounds, lines int, program string, args ...string) error {
	var times []time.Duration
	used := b.watchCPU()
	var memory int64
	for range rounds {
		var printed lineCounter
		var stderr bytes.Buffer
		cmd, began := b.command(program, args...), time.Now()
		cmd.Stdout, cmd.Stderr = &printed, &stderr
		if err := cmd.Start(); err != nil {
			return err
		}

		peak := watchMemory(cmd.Process.Pid)
		err := cmd.Wait()
		times, memory = append(times, time.Since(began)), max(memory, peak())
		if err != nil || lines != anyLines && int(printed) != lines {
			return fmt.Errorf("%s printed %d lines: %v: %.2000s", title, printed, err, &stderr)
		}
	}

	if lines >= b.machines {
		title += fmt.Sprintf(" (%.0f rows a second)", float64(b.machines)/median(times).Seconds())
	}

	report(title, median(times), memory, used(rounds))
	return nil
}

func median(times []time.Duration) time.Duration {
	slices.Sort(times)
	return times[len(times)/2]
}

func report(title string, took time.Duration, memory int64, cpu string) {
	size := "" // stays empty if the command ended before its memory was measured
	if memory > 0 {
		size = fmt.Sprint(memory>>20, " MiB")
	}
	fmt.Printf("%-44s %8.3f s %9s  %s\n", title, took.Seconds(), size, cpu)
}

// watchCPU starts measuring CPU time. The returned function formats the CPU time used since then, per round. On a
// busy computer, CPU time is more meaningful than wall-clock time.
func (b *bench) watchCPU() func(rounds int) string {
	seconds := func() (commands, plane float64) {
		var ended syscall.Rusage
		syscall.Getrusage(syscall.RUSAGE_CHILDREN, &ended)
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", b.planePID))
		for _, file := range threads {
			var nanos float64
			text, _ := os.ReadFile(file)
			fmt.Sscan(string(text), &nanos)
			plane += nanos / 1e9
		}
		return float64(ended.Utime.Nano()+ended.Stime.Nano()) / 1e9, plane
	}

	commandsBefore, planeBefore := seconds()
	return func(rounds int) string {
		commands, plane := seconds()
		return fmt.Sprintf("CPU: command %.3f s, plane %.3f s", (commands-commandsBefore)/float64(rounds), (plane-planeBefore)/float64(rounds))
	}
}

type lineCounter int

func (n *lineCounter) Write(p []byte) (int, error) {
	*n += lineCounter(bytes.Count(p, []byte("\n")))
	return len(p), nil
}

// watchMemory reads the anonymous memory of a process ten times a second, until peak is called.
func watchMemory(pid int) (peak func() int64) {
	result := make(chan int64)
	go func() {
		for most := int64(0); ; most = max(most, rssAnon(pid)) {
			select {
			case result <- most:
				return
			case <-time.After(100 * time.Millisecond):
			}
		}
	}()
	return func() int64 { return <-result }
}

// rssAnon returns the anonymous memory of a process in bytes, or 0 if the process has ended.
func rssAnon(pid int) int64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	var kib int64
	fmt.Sscan(rest, &kib)
	return kib << 10
}
