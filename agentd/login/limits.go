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
	// numResources is the number of resource limits on Linux. Other systems have fewer.
	numResources = 16
	// commandTimeout is the timeout for each program that this package runs.
	commandTimeout = 3 * time.Second
)

// InheritedLimits returns the resource limits that a child of this process inherits.
func InheritedLimits(ctx context.Context) []wire.ResourceLimit { return inheritedLimitsFrom(ctx, 0) }

// inheritedLimitsFrom is like InheritedLimits. "shell" is the ID of the process from which this one has its limits, or 0.
func inheritedLimitsFrom(ctx context.Context, shell int) (all []wire.ResourceLimit) {
	for resource := range numResources {
		var l syscall.Rlimit
		if syscall.Getrlimit(resource, &l) != nil {
			continue
		}
		if resource == syscall.RLIMIT_NOFILE {
			if n, err := strconv.ParseUint(openFilesLimit(ctx, shell), 10, 64); err == nil {
				l.Cur = n
			}
		}
		all = append(all, wire.ResourceLimit{Resource: resource, Soft: l.Cur, Hard: l.Max})
	}

	return all
}

// openFilesLimit returns the original soft limit on open files. The Go runtime raises that limit for itself, and restores it in
// child processes. Starting one costs time on each new connection, so openFilesLimit first looks at the shell (proc(5)).
func openFilesLimit(ctx context.Context, shell int) string {
	limits, _ := os.ReadFile(fmt.Sprintf("/proc/%d/limits", shell))
	_, rest, _ := strings.Cut(string(limits), "\nMax open files")
	if values := strings.Fields(rest); len(values) > 0 {
		return values[0]
	}
	return commandOutput(ctx, "/bin/sh", "-c", "ulimit -Sn")
}

// commandOutput returns what a program prints, or "" if it fails.
func commandOutput(ctx context.Context, program string, args ...string) string {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(out))
}

// LimitComparer compares a login's resource limits with those of this process. The zero value is ready to use.
type LimitComparer struct {
	once          sync.Once
	processLimits []wire.ResourceLimit
}

// LimitsToSet returns the resource limits that a child process must set to match the login stored in ctx. They are
// capped at this process's hard limits, which the child cannot raise.
func (c *LimitComparer) LimitsToSet(ctx context.Context) (changes []wire.ResourceLimit) {
	l := fromContext(ctx)
	if l == nil {
		return nil
	}

	c.once.Do(func() { c.processLimits = InheritedLimits(context.WithoutCancel(ctx)) })
	for _, want := range l.Limits {
		for _, own := range c.processLimits {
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
