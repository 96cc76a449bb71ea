package swarm

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Usage is the CPU time and memory that a group of processes uses.
type Usage struct {
	CPU    time.Duration
	Memory int64 // anonymous resident memory, in bytes
}

// UsageOf adds up the usage of the given processes and their children. It reads Linux's /proc, and returns
// zero on other systems.
func UsageOf(pids ...int) (u Usage) {
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/", pid)
		u.Memory += field(dir+"status", "RssAnon:", 0) << 10
		// Children that have ended count in cutime and cstime, in ticks of 10 ms.
		u.CPU += time.Duration(field(dir+"stat", ") ", 13)+field(dir+"stat", ") ", 14)) * 10 * time.Millisecond
		tasks, _ := filepath.Glob(dir + "task/*")
		for _, task := range tasks {
			u.CPU += time.Duration(field(task+"/schedstat", "", 0))
		}
	}

	if children := childrenOf(pids); len(children) > 0 {
		c := UsageOf(children...)
		u.CPU, u.Memory = u.CPU+c.CPU, u.Memory+c.Memory
	}

	return u
}

func childrenOf(parents []int) (children []int) {
	all, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range all {
		if slices.Contains(parents, int(field(dir+"/stat", ") ", 1))) {
			pid, _ := strconv.Atoi(filepath.Base(dir))
			children = append(children, pid)
		}
	}
	return children
}

// field returns the number with index i among the words that follow a marker in a file. It returns 0 if there is no
// such number.
func field(file, marker string, i int) (n int64) {
	b, _ := os.ReadFile(file)
	_, rest, _ := strings.Cut(string(b), marker)
	if words := strings.Fields(rest); i < len(words) {
		n, _ = strconv.ParseInt(words[i], 10, 64)
	}
	return n
}

// Percentile sorts the durations and returns a percentile below 100, in milliseconds. It is 0 for no durations.
func Percentile(all []time.Duration, percent int) float64 {
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return all[len(all)*percent/100].Seconds() * 1000
}
