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
func (m machine) bootID() string {
	id := m.read("proc/sys/kernel/random/boot_id")
	if id == "" {
		return ""
	}
	if ticks := m.initStart(); ticks != "" {
		id += "." + ticks
	}
	if soft := m.softReboot(); soft > 0 {
		id += ".s" + strconv.FormatUint(soft, 36)
	}
	return id
}

// initStart returns the start time of the first process, in hundredths of a second since the kernel's boot, or "".
func (m machine) initStart() string {
	stat := m.read("proc/1/stat") // see proc_pid_stat(5)
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	const startTime = 22 - 3 // the fields after the name begin with the third
	if len(fields) <= startTime {
		return ""
	}
	return fields[startTime]
}

// justBooted reports whether the first process started less than five minutes ago.
func (m machine) justBooted() bool {
	const windowS = 300
	seconds, _, _ := strings.Cut(m.read("proc/uptime"), " ")
	uptime, err := strconv.ParseFloat(seconds, 64)
	ticks, _ := strconv.ParseFloat(m.initStart(), 64) // hidepid hides that process
	return err == nil && uptime-ticks/100 < windowS
}

// softReboot returns a number that differs after each soft reboot, or 0 before the first one. reboot(8) makes a soft
// reboot by itself if /run/nextroot has a system: see systemd-soft-reboot.service(8).
func (m machine) softReboot() uint64 {
	if !m.hasSystemd() || !m.has("usr/lib/systemd/system/soft-reboot.target") {
		return 0
	}

	manager := m.askAgainIfSlow("systemctl", "show", "--property=SoftRebootsCount,FinishTimestampMonotonic")
	if count, known := property(manager, "SoftRebootsCount"); known {
		return count
	}

	// systemd 254 and 255 do not count. They keep the end of the first boot, and start sysinit.target again after it.
	finished, _ := property(manager, "FinishTimestampMonotonic")
	target := m.askAgainIfSlow("systemctl", "show", "--property=ActiveEnterTimestampMonotonic", "sysinit.target")
	if started, _ := property(target, "ActiveEnterTimestampMonotonic"); finished > 0 && started > finished {
		return started
	}

	return 0
}

// askAgainIfSlow is for an answer that BootID keeps. Without it, a busy machine would miss its soft reboot.
func (m machine) askAgainIfSlow(argv ...string) (answer string) {
	const attempts = 5
	for range attempts {
		if answer = m.ask(argv...); answer != tooSlow {
			break
		}
	}
	return answer
}

// property returns a number from the output of systemctl show.
func property(text, name string) (n uint64, found bool) {
	for line := range strings.Lines(text) {
		if value, found := strings.CutPrefix(strings.TrimSpace(line), name+"="); found {
			n, err := strconv.ParseUint(value, 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}

// Booting reports whether the service manager is still starting the services of this boot. Only systemd and OpenRC say so.
func Booting() bool { return thisMachine().booting() }

func (m machine) booting() bool {
	if !m.hasSystemd() {
		level := m.read("run/openrc/softlevel")
		return level == "sysinit" || level == "boot" || m.has("run/openrc/rc.starting")
	}
	state := m.ask("systemctl", "is-system-running")
	return state == "initializing" || state == "starting" || state == tooSlow // a small board is slowest while it boots
}
