package hostshutdown

import (
	"strconv"
	"strings"
	"sync"
)

// BootID returns a word that differs after each boot, or "" if the system has none. It reads the system only once.
//
// An order can update the agent while it waits for a boot. Within one ordinary boot, all versions must therefore return
// the same word.
var BootID = sync.OnceValue(systemBootID)

// bootID joins the kernel's boot ID, the start time of the first process, and the mark of a soft reboot. The boot of a
// container changes only the second, and a soft reboot only the third.
func (s system) bootID() string {
	id := s.readFile("proc/sys/kernel/random/boot_id")
	if id == "" {
		return ""
	}
	if ticks := s.initStartTicks(); ticks != "" {
		id += "." + ticks
	}
	if soft := s.softRebootID(); soft > 0 {
		id += ".s" + strconv.FormatUint(soft, 36)
	}
	return id
}

// initStartTicks returns the start time of the first process, in hundredths of a second since the kernel's boot, or "".
func (s system) initStartTicks() string {
	stat := s.readFile("proc/1/stat") // see proc_pid_stat(5)
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	const startTime = 22 - 3 // the fields after the name begin with the third
	if len(fields) <= startTime {
		return ""
	}
	return fields[startTime]
}

// justBooted reports whether the first process started less than five minutes ago.
func (s system) justBooted() bool {
	const windowS = 300
	seconds, _, _ := strings.Cut(s.readFile("proc/uptime"), " ")
	uptime, err := strconv.ParseFloat(seconds, 64)
	ticks, _ := strconv.ParseFloat(s.initStartTicks(), 64) // hidepid hides that process
	return err == nil && uptime-ticks/100 < windowS
}

// softRebootID returns a number that differs after each soft reboot, or 0 before the first one. reboot(8) makes a soft
// reboot by itself if /run/nextroot has a system: see systemd-soft-reboot.service(8).
func (s system) softRebootID() uint64 {
	if !s.hasSystemd() || !s.fileExists("usr/lib/systemd/system/soft-reboot.target") {
		return 0
	}

	manager := s.outputWithRetry("systemctl", "show", "--property=SoftRebootsCount,FinishTimestampMonotonic")
	if count, known := parseProperty(manager, "SoftRebootsCount"); known {
		return count
	}

	// systemd 254 and 255 do not count. They keep the end of the first boot, and start sysinit.target again after it.
	finished, _ := parseProperty(manager, "FinishTimestampMonotonic")
	target := s.outputWithRetry("systemctl", "show", "--property=ActiveEnterTimestampMonotonic", "sysinit.target")
	if started, _ := parseProperty(target, "ActiveEnterTimestampMonotonic"); finished > 0 && started > finished {
		return started
	}

	return 0
}

// outputWithRetry is for an answer that BootID keeps. Without it, a busy machine would miss its soft reboot.
func (s system) outputWithRetry(argv ...string) (answer string) {
	const attempts = 5
	for range attempts {
		if answer = s.commandOutput(argv...); answer != timedOutOutput {
			break
		}
	}
	return answer
}

// parseProperty returns a number from the output of systemctl show.
func parseProperty(text, name string) (n uint64, found bool) {
	for line := range strings.Lines(text) {
		if value, found := strings.CutPrefix(strings.TrimSpace(line), name+"="); found {
			n, err := strconv.ParseUint(value, 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}

// IsBooting reports whether the service manager is still starting the services of this boot. Only systemd and OpenRC say so.
func IsBooting() bool { return thisSystem().isBooting() }

func (s system) isBooting() bool {
	if !s.hasSystemd() {
		level := s.readFile("run/openrc/softlevel")
		return level == "sysinit" || level == "boot" || s.fileExists("run/openrc/rc.starting")
	}
	state := s.commandOutput("systemctl", "is-system-running")
	return state == "initializing" || state == "starting" || state == timedOutOutput // a small board is slowest while it boots
}
