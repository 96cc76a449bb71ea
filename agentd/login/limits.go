package login

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

const (
	// resources is the number of resource limits on Linux. Other systems have fewer.
	resources = 16
	// askTimeout is the timeout for each program that this package runs.
	askTimeout = 3 * time.Second
)

// Inherited returns the resource limits that a child of this process inherits.
func Inherited(ctx context.Context) []wire.Limit { return inheritedFrom(ctx, 0) }

// inheritedFrom is like Inherited. "shell" is the ID of the process from which this one has its limits, or 0.
func inheritedFrom(ctx context.Context, shell int) (all []wire.Limit) {
	for resource := range resources {
		var l syscall.Rlimit
		if syscall.Getrlimit(resource, &l) != nil {
			continue
		}
		if resource == syscall.RLIMIT_NOFILE {
			if n, err := strconv.ParseUint(openFiles(ctx, shell), 10, 64); err == nil {
				l.Cur = n
			}
		}
		all = append(all, wire.Limit{Resource: resource, Soft: l.Cur, Hard: l.Max})
	}

	return all
}

// openFiles returns the original soft limit on open files. The Go runtime raises that limit for itself, and restores it in
// child processes. Starting one costs time on each new connection, so openFiles first looks at the shell (proc(5)).
func openFiles(ctx context.Context, shell int) string {
	limits, _ := os.ReadFile(fmt.Sprintf("/proc/%d/limits", shell))
	_, rest, _ := strings.Cut(string(limits), "\nMax open files")
	if values := strings.Fields(rest); len(values) > 0 {
		return values[0]
	}
	return output(ctx, "/bin/sh", "-c", "ulimit -Sn")
}

// output returns what a program prints, or "" if it fails.
func output(ctx context.Context, program string, args ...string) string {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}

// Limits compares a login's resource limits with those of this process. The zero value is ready to use.
type Limits struct {
	once sync.Once
	own  []wire.Limit
}

// Changes returns the resource limits that a child process must set to match the login stored in ctx. They are
// capped at this process's hard limits, which the child cannot raise.
func (c *Limits) Changes(ctx context.Context) (changes []wire.Limit) {
	l := of(ctx)
	if l == nil {
		return nil
	}

	c.once.Do(func() { c.own = Inherited(context.WithoutCancel(ctx)) })
	for _, want := range l.Limits {
		for _, own := range c.own {
			if own.Resource != want.Resource {
				continue
			}
			want.Hard = min(want.Hard, own.Hard)
			if want.Soft = min(want.Soft, want.Hard); want != own {
				changes = append(changes, want)
			}
		}
	}

	return changes
}
