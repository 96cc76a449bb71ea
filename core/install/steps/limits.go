package steps

import (
	"context"
	"fmt"
	"math"
	"path"
	"strconv"
	"strings"

	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// A session cannot exceed the agent's hard resource limits. A user service gets its limits from PAM, as a login does.
// A system service gets systemd's defaults instead, so the install raises them in a drop-in file for the unit.

// limitNames maps each line of /proc/PID/limits to its name in systemd.exec(5).
var limitNames = map[string]string{
	"cpu time": "CPU", "file size": "FSIZE", "data size": "DATA", "stack size": "STACK", "core file size": "CORE",
	"resident set": "RSS", "processes": "NPROC", "open files": "NOFILE", "locked memory": "MEMLOCK", "address space": "AS",
	"file locks": "LOCKS", "pending signals": "SIGPENDING", "msgqueue size": "MSGQUEUE", "nice priority": "NICE",
	"realtime priority": "RTPRIO", "realtime timeout": "RTTIME",
}

// limitsScript prints the resource limits of the SSH login and systemd's default limits. It also prints "exists" if
// the file $1 exists.
const limitsScript = `cat /proc/self/limits && systemctl show | grep '^DefaultLimit'; [ ! -e "$1" ] || echo exists`

// limitsDropInPath returns the path of the drop-in, or "" if the service has none. The file name sorts before
// override.conf, which systemctl edit writes, so that a person's own settings take precedence.
func limitsDropInPath(rec *wire.ServiceRecord) string {
	if rec.InstallScope != agentpath.ScopeSystem || rec.Manager != osservice.Systemd {
		return ""
	}
	return "/etc/systemd/system/" + path.Base(rec.Unit) + ".d/login-limits.conf"
}

// UpdateLimitsDropIn writes or removes the drop-in of a registered service. It reports whether the drop-in has changed.
func (inst *Installation) UpdateLimitsDropIn(ctx context.Context, s *osservice.Service) (changed bool, err error) {
	file := limitsDropInPath(inst.ServiceRecord)
	if file == "" {
		return false, nil
	}

	out, err := inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: []string{file}, Body: limitsScript})
	if err != nil {
		return false, fmt.Errorf("cannot read the resource limits of the SSH login: %w", err)
	}

	if !strings.Contains(string(out), "DefaultLimit") {
		inst.deps.Verbosef("cannot read the resource limits of the SSH login or systemd; leaving the service's limits unchanged")
		return false, nil
	}

	if lines := raisedLimitSettings(string(out)); lines != "" {
		changed, err = inst.RemoteShell.WriteFile(ctx, file, []byte("# Written by fleet. Changes are lost with the next install.\n[Service]\n"+lines), 0o644, true)
	} else if strings.HasSuffix(string(out), "exists\n") {
		changed = true
		err = inst.removeLimitsDropIn(ctx)
	}
	if err != nil || !changed {
		return false, err
	}

	return true, s.Manager.Reload(ctx, s.Host, s.Spec)
}

// removeLimitsDropIn removes the drop-in.
func (inst *Installation) removeLimitsDropIn(ctx context.Context) error {
	file := limitsDropInPath(inst.ServiceRecord)
	if file == "" {
		return nil
	}
	return inst.removeAsRoot(ctx, file)
}

// removeAsRoot removes a file, and its directory if that is empty.
func (inst *Installation) removeAsRoot(ctx context.Context, file string) error {
	if _, err := inst.RemoteShell.RunForOutput(ctx, true, hostshell.Script{
		Args: []string{file},
		Body: `rm -f -- "$1" && { rmdir -- "${1%/*}" 2>/dev/null || true; }`,
	}); err != nil {
		return fmt.Errorf("cannot remove %s on the machine: %w", file, err)
	}
	return nil
}

// raisedLimitSettings returns a systemd unit setting for each hard limit that is higher for the SSH login than for a system
// service. The soft limit keeps its default. `out` is the output of limitsScript.
func raisedLimitSettings(out string) (settings string) {
	defaults := map[string]string{}
	for line := range strings.Lines(out) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok {
			defaults[strings.TrimPrefix(name, "DefaultLimit")] = value
		}
	}

	for line := range strings.Lines(out) {
		label, values, _ := strings.Cut(strings.TrimPrefix(line, "Max "), "  ")
		name, words := limitNames[label], strings.Fields(values)
		if name == "" || len(words) < 2 {
			continue
		}
		soft, softOK := parseLimit(defaults[name+"Soft"])
		hard, hardOK := parseLimit(defaults[name])
		if login, ok := parseLimit(words[1]); ok && softOK && hardOK && login > hard {
			settings += fmt.Sprintf("Limit%s=%d:%s\n", name, soft, strings.Replace(words[1], "unlimited", "infinity", 1))
		}
	}

	return settings
}

func parseLimit(word string) (uint64, bool) {
	if word == "unlimited" || word == "infinity" {
		return math.MaxUint64, true
	}
	n, err := strconv.ParseUint(word, 10, 64)
	return n, err == nil
}
