package osservice

import (
	"context"
	"fmt"
	"math"
	"path"
	"strconv"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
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

// limitsScript prints the resource limits of the installer's login and systemd's default limits. It also prints "exists" if
// the file $1 exists.
const limitsScript = `cat /proc/self/limits && systemctl show | grep '^DefaultLimit'; [ ! -e "$1" ] || echo exists`

// LimitsDropInPath returns the path of the drop-in, or "" if the service has none. The file name sorts before
// override.conf, which systemctl edit writes, so that a person's own settings take precedence.
func LimitsDropInPath(rec *wire.ServiceRecord) string {
	if rec.InstallScope != agentpath.ScopeSystem || rec.Manager != Systemd {
		return ""
	}
	return "/etc/systemd/system/" + path.Base(rec.Unit) + ".d/login-limits.conf"
}

// LimitsDropIn returns the drop-in that gives a service the limits of the installer's login, and whether there is one on the
// disk. Its Content is nil if the service needs none. Both results are zero if the limits cannot be read.
func LimitsDropIn(ctx context.Context, h sdk.Host, rec *wire.ServiceRecord) (f sdk.File, exists bool, _ error) {
	file := LimitsDropInPath(rec)
	if file == "" {
		return f, false, nil
	}

	r, err := h.Run(ctx, sdk.Command{Argv: []string{"/bin/sh", "-c", limitsScript, "sh", file}})
	if err != nil {
		return f, false, fmt.Errorf("cannot read the login's resource limits: %w", err)
	}

	out := string(r.Stdout)
	if !strings.Contains(out, "DefaultLimit") {
		return f, false, nil
	}

	f = sdk.File{Path: file, Mode: 0o644, Owner: "root"}
	if lines := raisedLimitSettings(out); lines != "" {
		f.Content = []byte("# Written by fleet. Changes are lost with the next install.\n[Service]\n" + lines)
	}
	return f, strings.HasSuffix(out, "exists\n"), nil
}

// raisedLimitSettings returns a systemd unit setting for each hard limit that is higher for the login than for a system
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
