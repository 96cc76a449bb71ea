// Package plain is the service manager plugin for machines without a usable service
// manager, such as containers and shared hosts.
//
// It installs a shell script that starts the agent in the background, restarts it after a
// failure, and exits when the agent exits with 0. If the machine has crontab, an @reboot
// line starts the agent after a reboot. Render returns caveats for everything that this
// plugin cannot guarantee.
//
// This package is also the example for vendors: a complete service manager that
// uses only the SDK. Start reading at Detect.
//
// The package must know nothing about SSH or how the agent's directories are chosen.
package plain

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"fleet.example/fleet/plugins/crontab"
	"fleet.example/fleet/plugins/sdk"
)

//go:embed supervise.sh
var supervisorScript string

// Describe returns the plugin's description.
func Describe(version string) sdk.Description {
	return sdk.Description{
		Name: "plain", Version: version, Targets: []string{"linux", "darwin"},
		Summary:  "runs the agent in the background on machines without a service manager",
		Commands: [][]string{{"crontab", "-l"}, {"/bin/sh", "*", "status"}},
		Needs:    []string{sdk.NeedBackground, sdk.NeedCrontab},
	}
}

// Manager implements sdk.ServiceManager. Its zero value is ready to use.
type Manager struct{}

// Detect returns a low score on every Linux and macOS machine, so that fleet prefers any
// native service manager.
func (Manager) Detect(ctx context.Context, h sdk.Host) (sdk.Detection, error) {
	f, err := h.Facts(ctx)
	if err != nil {
		return sdk.Detection{}, err
	}
	if f.OS != "linux" && f.OS != "darwin" {
		return sdk.Detection{Reason: "the system is " + f.OS}, nil
	}

	d := sdk.Detection{
		Score: 10, Scopes: []sdk.Scope{sdk.ScopeUser},
		SparesSessions: true, LatchAware: true, Logs: true, Version: "1",
	}

	if f.User == "root" {
		d.Scopes = append(d.Scopes, sdk.ScopeSystem)
	}

	switch _, err := crontab.Read(ctx, h); {
	case err == nil:
		d.Reason = "a shell script runs the agent, and crontab starts it after a reboot"
	case errors.Is(err, sdk.ErrUnsupported):
		d.Reason = "a shell script runs the agent, but nothing starts it after a reboot: " + err.Error()
		d.Score = 5
	default:
		return sdk.Detection{}, err
	}

	return d, nil
}

// supervisorScriptPath returns the path of the script that supervises the agent. The script keeps its state files in the
// same directory.
func supervisorScriptPath(s sdk.Spec) string { return path.Join(s.DataDir, "service", s.Name+".sh") }

// Render returns the shell script that supervises the agent.
func (Manager) Render(_ context.Context, _ sdk.Facts, s sdk.Spec) (sdk.Rendered, error) {
	if err := checkSpec(s); err != nil {
		return sdk.Rendered{}, err
	}

	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("#!/bin/sh")
	line("# Written by fleet. Changes are lost with the next install or update.")
	line("state=%s", shellQuote(path.Join(s.DataDir, "service", s.Name)))
	line("log=%s", shellQuote(s.LogFile))
	line("latch=%s", shellQuote(s.Latch))
	line("guard=%s", shellQuote(s.GuardFile()))
	line("stop_s=%d", max(1, int(s.StopTimeout/time.Second)))
	line("agent() {")

	words := make([]string, len(s.Argv))
	for i, a := range s.Argv {
		words[i] = shellQuote(a)
	}

	line("\texec %s", strings.Join(words, " "))
	line("}")
	b.WriteString(supervisorScript)
	local := func(verb string) []string { return []string{"/bin/sh", supervisorScriptPath(s), verb} }

	r := sdk.Rendered{
		Unit:      supervisorScriptPath(s),
		StartArgv: local("start"), StopArgv: local("stop"), RestartArgv: local("restart"),
		Files: []sdk.File{{Path: supervisorScriptPath(s), Mode: 0o700, Owner: s.User, Content: []byte(b.String())}},
		Caveats: []string{
			"If the script that supervises the agent is killed and the agent then fails, the agent is not restarted until the next reboot.",
			"If the system kills all processes of an account at logout, it kills the agent too.",
		},
	}

	if _, err := rebootCronLine(s); err == nil { // ignore an error here, because Enable returns it
		r.Caveats = append(r.Caveats, "The agent starts after a reboot only if a cron daemon runs @reboot lines.")
	}

	return r, nil
}

func checkSpec(s sdk.Spec) error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w spec: "+format, append([]any{sdk.ErrInvalid}, args...)...)
	}

	// The script cannot change the account. For root, the scopes differ only in their directories.
	isSystemAsRoot := s.Scope == sdk.ScopeSystem && s.User == "root"
	if s.Scope != sdk.ScopeUser && !isSystemAsRoot {
		return fmt.Errorf("%w: scope %q; the plugin supports only user scope, except for root", sdk.ErrUnsupported, s.Scope)
	}

	for _, c := range s.Name {
		letter := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')
		digit := c >= '0' && c <= '9'
		if !letter && !digit && !strings.ContainsRune("._-", c) {
			return bad("name %q", s.Name)
		}
	}

	if s.Name == "" || len(s.Name) > 63 {
		return bad("name %q", s.Name)
	}
	if len(s.Argv) == 0 || !path.IsAbs(s.Argv[0]) {
		return bad("the path of the program is not absolute")
	}

	for _, p := range []string{s.DataDir, s.LogFile, s.Latch} {
		if !path.IsAbs(p) {
			return bad("%q is not an absolute path", p)
		}
	}

	for _, v := range append([]string{s.DataDir, s.LogFile, s.Latch}, s.Argv...) {
		if !utf8.ValidString(v) || strings.ContainsFunc(v, func(r rune) bool { return r < 0x20 || r == 0x7f }) {
			return bad("%q contains control characters or is not UTF-8", v)
		}
	}

	return nil
}

// shellQuote quotes one word for a POSIX shell.
func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// runSupervisorScript runs the supervising script with one argument, such as start.
func runSupervisorScript(ctx context.Context, h sdk.Host, s sdk.Spec, verb string) (sdk.Result, error) {
	if err := checkSpec(s); err != nil {
		return sdk.Result{}, err
	}
	r, err := h.Run(ctx, sdk.Command{Argv: []string{"/bin/sh", supervisorScriptPath(s), verb}})
	if err != nil {
		return r, err
	}
	if r.Exit != 0 {
		return r, fmt.Errorf("%s %s failed with exit code %d: %s", supervisorScriptPath(s), verb, r.Exit, strings.TrimSpace(string(r.Stderr)))
	}
	return r, nil
}

func isScriptMissing(ctx context.Context, h sdk.Host, s sdk.Spec) (bool, error) {
	_, err := h.Stat(ctx, supervisorScriptPath(s))
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return false, err
}

// Reload does nothing, because every command reads the script again.
func (Manager) Reload(context.Context, sdk.Host, sdk.Spec) error { return nil }

// Enable adds an @reboot line to the crontab. If that is impossible, Enable returns
// ErrUnsupported with the reason, and the agent still works until the next reboot.
func (Manager) Enable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	if err := checkSpec(s); err != nil {
		return err
	}
	line, err := rebootCronLine(s)
	if err != nil {
		return fmt.Errorf("%w: %w", sdk.ErrUnsupported, err)
	}
	if err := crontab.SetLine(ctx, h, cronLineTag(s), line); err != nil {
		return err
	}
	return setCronMarker(ctx, h, s, true)
}

// Start starts the supervising script in the background. It then waits up to five seconds until
// the script has started the agent.
func (Manager) Start(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	_, err := runSupervisorScript(ctx, h, s, "start")
	return err
}

// Stop stops the supervising script and the agent.
func (Manager) Stop(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	if gone, err := isScriptMissing(ctx, h, s); err != nil || gone {
		return err
	}
	_, err := runSupervisorScript(ctx, h, s, "stop")
	return err
}

// Restart stops and starts the agent.
func (Manager) Restart(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	_, err := runSupervisorScript(ctx, h, s, "restart")
	return err
}

// Disable removes the @reboot line and stops the service. If the crontab cannot be edited, Disable returns that error
// only if the line may still be there.
func (m Manager) Disable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	err := crontab.SetLine(ctx, h, cronLineTag(s), "")
	if errors.Is(err, sdk.ErrUnsupported) {
		if has, readErr := hasCronLineOrMarker(ctx, h, s); readErr == nil && !has {
			err = nil
		}
	}
	if err == nil {
		err = setCronMarker(ctx, h, s, false)
	}
	return errors.Join(err, m.Stop(ctx, h, s))
}

// hasCronLine reports whether the crontab contains the @reboot line.
func hasCronLine(ctx context.Context, h sdk.Host, s sdk.Spec) (bool, error) {
	lines, err := crontab.Read(ctx, h)
	if errors.Is(err, sdk.ErrUnsupported) {
		return false, nil
	}
	line, lineErr := rebootCronLine(s)
	return lineErr == nil && slices.Contains(lines, line), err
}

// Status runs the script with the argument "status" and checks the crontab.
func (Manager) Status(ctx context.Context, h sdk.Host, s sdk.Spec) (sdk.Status, error) {
	st := sdk.Status{State: sdk.StateUnknown}
	gone, err := isScriptMissing(ctx, h, s)
	if err != nil {
		return st, err
	}

	if gone {
		st.State = sdk.StateAbsent
		return st, nil
	}

	r, err := runSupervisorScript(ctx, h, s, "status")
	if err != nil {
		return st, err
	}

	st = parseStatus(string(r.Stdout))
	if st.AtBoot, err = hasCronLine(ctx, h, s); err != nil {
		st.AtBoot = false
	}

	return st, nil
}

// parseStatus parses "STATE PID EXITCODE".
func parseStatus(out string) sdk.Status {
	st := sdk.Status{State: sdk.StateUnknown, Detail: strings.TrimSpace(out)}
	f := strings.Fields(out)
	if len(f) != 3 {
		return st
	}

	switch s := sdk.State(f[0]); s {
	case sdk.StateRunning, sdk.StateStarting, sdk.StateStopped, sdk.StateFailed:
		st.State = s
	}

	if pid, err := strconv.ParseInt(f[1], 10, 32); err == nil && pid > 0 {
		st.PID = int(pid)
	}

	if n, err := strconv.ParseUint(f[2], 10, 16); err == nil {
		code := int(n)
		st.LastExit = &code
	}

	return st
}

// Logs reads the end of the log file.
func (Manager) Logs(ctx context.Context, h sdk.Host, s sdk.Spec, lines int) ([]byte, error) {
	r, err := h.Run(ctx, sdk.Command{Argv: []string{"tail", "-n", strconv.Itoa(lines), s.LogFile}, Limit: sdk.MaxRead})
	if err != nil {
		return nil, err
	}
	if r.Exit != 0 {
		return nil, fmt.Errorf("cannot read the log: %s", strings.TrimSpace(string(r.Stderr)))
	}
	return r.Stdout, nil
}

// Linger reports true, because lingering does not affect this service manager.
func (Manager) Linger(context.Context, sdk.Host, sdk.Spec, bool) (sdk.Linger, error) {
	return sdk.Linger{Enabled: true}, nil
}
