package openrc

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"fleet.example/fleet/plugins/sdk"
)

// safeName matches the names of services and accounts that OpenRC's scripts can use without quotes.
var safeName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,62}$`)

// serviceName contains the account, because each account of a machine can have an agent.
func serviceName(s sdk.Spec) string { return s.Name + "-" + s.User }

func initScriptPath(s sdk.Spec) string { return "/etc/init.d/" + serviceName(s) }

func runScriptPath(s sdk.Spec) string { return path.Join(s.DataDir, "service", s.Name+".run") }

// Render returns two files. Root runs the init script, and the account runs the other script for each start of the
// agent. Root therefore opens no file in a directory that the account controls.
func (Manager) Render(_ context.Context, _ sdk.Facts, s sdk.Spec) (sdk.Rendered, error) {
	if err := checkSpec(s); err != nil {
		return sdk.Rendered{}, err
	}

	// "restart" also starts a service that OpenRC considers started although its supervisor is gone.
	start := []string{rcService, serviceName(s), "restart"}
	if s.User != "root" {
		start = sdk.WithSudo(start...)
	}

	return sdk.Rendered{
		Unit:      serviceName(s),
		StartArgv: start,
		Files: []sdk.File{
			{Path: runScriptPath(s), Mode: 0o600, Owner: s.User, Content: renderRunScript(s)},
			{Path: initScriptPath(s), Mode: 0o755, Owner: "root", Content: renderInitScript(s)},
		},
	}, nil
}

const generatedNotice = "# Written by fleet. Changes are lost with the next install."

func renderInitScript(s sdk.Spec) []byte {
	runtimeDir := ":" // the agent creates a directory outside of /run itself
	if strings.HasPrefix(s.RuntimeDir, "/run/") {
		runtimeDir = fmt.Sprintf("(umask 022 && mkdir -p %s) && checkpath --quiet --directory --mode 0700 --owner %s %s",
			shellQuote(path.Dir(s.RuntimeDir)), s.User, shellQuote(s.RuntimeDir))
	}

	// OpenRC passes command_args through eval, so the path is quoted twice.
	return fmt.Appendf(nil, `#!/sbin/openrc-run
%s
description="fleet agent"
supervisor=supervise-daemon
command=/bin/sh
command_args=%s
command_user=%s
respawn_delay=2
respawn_max=0
retry=TERM/%d/KILL/5
# Sessions continue when the agent stops.
rc_cgroup_cleanup=no

depend() {
	after localmount net firewall
}

start_pre() {
	%s
}
`, generatedNotice, shellQuote(shellQuote(runScriptPath(s))), s.User, max(1, s.StopTimeout/time.Second), runtimeDir)
}

func renderRunScript(s sdk.Spec) []byte {
	words := make([]string, len(s.Argv))
	for i, a := range s.Argv {
		words[i] = shellQuote(a)
	}

	return fmt.Appendf(nil, `#!/bin/sh
%s
while [ -e %s ]; do sleep 2; done
log=%s
if [ -f "$log" ] && [ "$(wc -c <"$log")" -gt 1048576 ]; then mv -f "$log" "$log.old"; fi
(umask 077 && true >>"$log") 2>/dev/null || log=/dev/null
exec </dev/null >>"$log" 2>&1
/bin/sh %s starting
exec %s
`, generatedNotice, shellQuote(s.Latch), shellQuote(s.LogFile), shellQuote(s.GuardFile()), strings.Join(words, " "))
}

// checkSpec returns an error if the scripts cannot express the spec exactly.
func checkSpec(s sdk.Spec) error {
	if s.Scope != sdk.ScopeSystem {
		return fmt.Errorf("%w: scope %q; the plugin supports only system scope", sdk.ErrUnsupported, s.Scope)
	}

	// OpenRC ignores init scripts whose names end in .sh.
	if !safeName.MatchString(s.Name) || !safeName.MatchString(s.User) || strings.HasSuffix(s.User, ".sh") {
		return fmt.Errorf("%w spec: %q cannot be the name of an OpenRC service", sdk.ErrInvalid, serviceName(s))
	}
	if len(s.Argv) == 0 {
		return fmt.Errorf("%w spec: the program is missing", sdk.ErrInvalid)
	}

	paths := []string{s.Argv[0], s.DataDir, s.RuntimeDir, s.LogFile, s.Latch}
	for _, p := range paths {
		if !path.IsAbs(p) {
			return fmt.Errorf("%w spec: %q is not an absolute path", sdk.ErrInvalid, p)
		}
	}

	for _, v := range append(paths, s.Argv[1:]...) {
		if !utf8.ValidString(v) || strings.ContainsFunc(v, unicode.IsControl) {
			return fmt.Errorf("%w spec: %q contains control characters or is not UTF-8", sdk.ErrInvalid, v)
		}
	}

	// OpenRC splits command_args into words, and expands patterns in them, before eval reads the quotes.
	if script := runScriptPath(s); strings.Contains(script, "  ") || strings.ContainsAny(script, "*?[") {
		return fmt.Errorf("%w spec: OpenRC cannot run %q", sdk.ErrInvalid, script)
	}

	return nil
}

// shellQuote quotes one word for a POSIX shell.
func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
