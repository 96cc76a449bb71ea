package stdin

import (
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"
)

// processTree maps each process to its ends of the pipe: "r", "w", both, neither or "hidden". A process's ID is its path
// from the first ancestor.
type processTree map[string]string

func (t processTree) pids() []string { return slices.Collect(maps.Keys(t)) }

func (processTree) parentOf(pid string) string {
	if parent, _, found := strings.CutLast(pid, "/"); found {
		return parent
	}
	return ""
}

func (t processTree) endsOf(pid string) (reads, writes bool, err error) {
	ends, exists := t[pid]
	if !exists || ends == "hidden" {
		return false, false, fs.ErrPermission
	}
	return strings.Contains(ends, "r"), strings.Contains(ends, "w"), nil
}

func TestPipelineDiffersFromCallersPipe(t *testing.T) {
	const fleet = "init/caller/sh/fleet"
	for _, row := range []struct {
		name string
		tree processTree
		want bool
	}{
		{"a shell's pipeline", processTree{"init/caller/sh": ""}, true},
		{"a CI runner's pipe", processTree{"init/caller": "w", "init/caller/sh": "r"}, false},
		{"a runner that leaks its end", processTree{"init/caller": "w", "init/caller/sh": "r", "init/caller/job": "w"}, false},
		{"sshd's pipe", processTree{"init/caller": "hidden", "init/caller/sh": "r", "init/caller/sh/job": "r"}, false},
		{"a loop under cron", processTree{"init/caller": "hidden", "init/caller/sh": "r", "init/caller/sh/producer": "w"}, true},
		{"a loop whose producer is an orphan", processTree{"init/caller": "hidden", "init/caller/sh": "r", "init/producer": "w"}, true},
		{"a runner's pipe through sudo", processTree{"init": "w", "init/caller": "hidden", "init/caller/sh": "r"}, false},
		{"fleet has inherited both ends", processTree{"init/caller": "hidden", "init/caller/sh": "r", fleet: "rw"}, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			if got := isPipeline(row.tree, fleet); got != row.want {
				t.Errorf("got %t, want %t", got, row.want)
			}
		})
	}
}
