package login

import (
	"context"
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
func Inherited(ctx context.Context) (all []wire.Limit) {
	for resource := range resources {
		var l syscall.Rlimit
		if syscall.Getrlimit(resource, &l) != nil {
			continue
		}
		// The Go runtime raises RLIMIT_NOFILE for itself but restores the original value in child processes.
		// Run a child process to read that value.
		if resource == syscall.RLIMIT_NOFILE {
			if n, err := strconv.ParseUint(output(ctx, "/bin/sh", "-c", "ulimit -Sn"), 10, 64); err == nil {
				l.Cur = n
			}
		}
		all = append(all, wire.Limit{Resource: resource, Soft: l.Cur, Hard: l.Max})
	}
	return all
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
