package shim

import (
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDescendantsExcludeChildrenOfEarlierProcess(t *testing.T) {
	root := process{pid: 10, startTicks: 100}
	child, grandchild := process{pid: 11, parent: 10, startTicks: 200}, process{pid: 5, parent: 11, startTicks: 200}
	all := []process{root, child, grandchild,
		{pid: 12, parent: 11, startTicks: 150}, // its parent was an earlier process with the PID 11
		{pid: 13, parent: 1, startTicks: 300},
		{pid: 14, parent: 10, startTicks: 300, name: "spared"}, {pid: 15, parent: 14, startTicks: 300}}
	got := descendants(root, all, func(p process) bool { return p.name == "spared" })
	if !slices.Equal(got, []process{child, grandchild}) {
		t.Errorf("got %+v", got)
	}
}

func TestReusedPIDGetsNoSignal(t *testing.T) {
	self, ok := readProcess(os.Getpid())
	if !ok || self.parent != os.Getppid() || self.group != unix.Getpgrp() || !self.signal(unix.SIGCONT) {
		t.Fatalf("got %+v", self)
	}
	self.startTicks--
	if self.signal(unix.SIGCONT) {
		t.Error("a process with another start time got the signal")
	}
}

// A process chooses its name, and must not be able to pose as the child of another.
func FuzzProcessName(f *testing.F) {
	for _, seed := range []string{"sh", "a) S 1 1 1 (", "\n", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, name string) {
		parseStat([]byte(name))
		got, ok := parseStat([]byte("7 (" + name + ") S 2 3 4" + strings.Repeat(" 0", 15) + " 99 0\n"))
		if !ok || got != (process{name: name, parent: 2, group: 3, session: 4, startTicks: 99}) {
			t.Errorf("got %+v", got)
		}
	})
}
