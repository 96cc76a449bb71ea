package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// cost is the time that one command has taken.
type cost struct {
	elapsed time.Duration
	own     time.Duration // processor time of the command and the children that it has waited for
	all     time.Duration // processor time of the whole computer, which includes the lab's sshd and agents
}

func (c cost) String() string {
	return fmt.Sprintf("%8.2f ms (processor: %.0f ms the command, %.0f ms everything else)", ms(c.elapsed), ms(c.own), ms(c.all-c.own))
}

func measured(cmd *exec.Cmd) (cost, error) {
	begin, busy := time.Now(), busyTime()
	if err := failed(cmd); err != nil {
		return cost{}, err
	}
	return cost{time.Since(begin), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), busyTime() - busy}, nil
}

// busyTime returns the time that all processors have worked since the boot (see proc_stat(5)).
func busyTime() time.Duration {
	const tick = 10 * time.Millisecond
	var user, nice, system, idle, iowait, irq, softirq time.Duration
	stat, _ := os.ReadFile("/proc/stat")
	fmt.Sscanf(string(stat), "cpu %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &iowait, &irq, &softirq)
	return (user + nice + system + irq + softirq) * tick
}

// footprint is what a process and its descendants hold.
type footprint struct {
	processes, descriptors int
	megabytes              float64 // the proportional set size
}

func footprintOf(pid int) footprint {
	dir := "/proc/" + strconv.Itoa(pid)
	open, _ := os.ReadDir(dir + "/fd")
	memory, _ := os.ReadFile(dir + "/smaps_rollup")
	_, pss, _ := strings.Cut(string(memory), "\nPss:")
	var kib float64
	fmt.Sscan(pss, &kib)

	sum := footprint{1, len(open), kib * 1024 / 1e6}
	lists, _ := filepath.Glob(dir + "/task/*/children")
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for word := range strings.FieldsSeq(string(children)) {
			child, _ := strconv.Atoi(word)
			more := footprintOf(child)
			sum.processes += more.processes
			sum.descriptors += more.descriptors
			sum.megabytes += more.megabytes
		}
	}

	return sum
}
