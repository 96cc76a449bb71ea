// Package launchd is the service manager plugin for macOS. In user scope, it creates a LaunchAgent for the
// account. In system scope, it creates a LaunchDaemon that runs as the account.
//
// The plugin has only been tested with a simulated launchctl, not on a Mac. Detect and Render
// tell the user so.
//
// launchd ignores the latch, because it has no condition like systemd's ConditionPathExists.
// It starts a stopped agent again at the next login or boot. The agent then finds the latch
// and sends nothing to the plane. KeepAlive restarts the agent only after a failure, not
// after exit code 0. AbandonProcessGroup keeps sessions running when the agent exits.
//
// The package must know nothing about SSH or how the agent's directories are chosen.
package launchd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"howett.net/plist"

	"fleet.example/fleet/plugins/sdk"
)

// Describe returns the plugin's description.
func Describe(version string) sdk.Description {
	return sdk.Description{
		Name: "launchd", Version: version, Targets: []string{"darwin"},
		Summary:  "runs the agent as a launchd job (not tested on a Mac)",
		Commands: [][]string{{"launchctl", "version"}, {"launchctl", "print", "*"}},
		Needs:    []string{sdk.NeedFirstLogin},
	}
}

// Manager implements sdk.ServiceManager. Its zero value is ready to use.
type Manager struct{}

// jobPlist is a property list as described in launchd.plist(5).
type jobPlist struct {
	Label                  string    `plist:"Label"`
	ProgramArguments       []string  `plist:"ProgramArguments"`
	UserName               string    `plist:"UserName,omitempty"`
	RunAtLoad              bool      `plist:"RunAtLoad"`
	KeepAlive              keepAlive `plist:"KeepAlive"`
	ThrottleInterval       int       `plist:"ThrottleInterval"`
	AbandonProcessGroup    bool      `plist:"AbandonProcessGroup"`
	ProcessType            string    `plist:"ProcessType"`
	ExitTimeOut            int       `plist:"ExitTimeOut"`
	StandardOutPath        string    `plist:"StandardOutPath,omitempty"`
	StandardErrorPath      string    `plist:"StandardErrorPath,omitempty"`
	LimitLoadToSessionType []string  `plist:"LimitLoadToSessionType,omitempty"`
	// MaterializeDatalessFiles lets sessions read files that iCloud has evicted, as logins through Apple's sshd can.
	MaterializeDatalessFiles bool `plist:"MaterializeDatalessFiles"`
}

type keepAlive struct {
	SuccessfulExit bool `plist:"SuccessfulExit"`
}

// Label returns the label under which launchd knows the service.
func Label(s sdk.Spec) string {
	if s.Scope == sdk.ScopeSystem {
		return "example.fleet." + s.Name + "." + s.User
	}
	return "example.fleet." + s.Name
}

func plistPath(home string, s sdk.Spec) string {
	if s.Scope == sdk.ScopeSystem {
		return "/Library/LaunchDaemons/" + Label(s) + ".plist"
	}
	return path.Join(home, "Library/LaunchAgents", Label(s)+".plist")
}

// Detect checks that launchctl works.
func (Manager) Detect(ctx context.Context, h sdk.Host) (sdk.Detection, error) {
	f, err := h.Facts(ctx)
	if err != nil {
		return sdk.Detection{}, err
	}
	if f.OS != "darwin" {
		return sdk.Detection{Reason: "the system is " + f.OS}, nil
	}

	r, err := h.Run(ctx, sdk.Command{Argv: []string{"launchctl", "version"}})
	isBroken := err == nil && r.Exit != 0
	if errors.Is(err, fs.ErrNotExist) || isBroken {
		return sdk.Detection{Reason: "launchctl is missing or does not work"}, nil
	}
	if err != nil {
		return sdk.Detection{}, err
	}

	v, _, _ := strings.Cut(strings.TrimSpace(string(r.Stdout)), "\n")
	d := sdk.Detection{
		Score: 100, Reason: "launchd; this plugin has not been tested on a Mac yet", SparesSessions: true,
		Logs: true, Version: v, Scopes: []sdk.Scope{sdk.ScopeUser},
	}

	if f.Privilege == sdk.PrivilegeRoot || f.Privilege == sdk.PrivilegeSudo {
		d.Scopes = append(d.Scopes, sdk.ScopeSystem)
	}

	return d, nil
}

// Render returns the property list.
func (Manager) Render(_ context.Context, f sdk.Facts, s sdk.Spec) (sdk.Rendered, error) {
	if err := checkSpec(s); err != nil {
		return sdk.Rendered{}, err
	}

	j := jobPlist{
		Label: Label(s), ProgramArguments: jobArgv(f, s), RunAtLoad: true, KeepAlive: keepAlive{SuccessfulExit: false},
		ThrottleInterval: 10, AbandonProcessGroup: true, MaterializeDatalessFiles: true,
		ProcessType: "Interactive", // launchd throttles every other type, and sessions inherit the limits
		ExitTimeOut: max(1, int(s.StopTimeout/time.Second)), StandardOutPath: s.LogFile, StandardErrorPath: s.LogFile,
	}

	out := sdk.Rendered{Unit: j.Label, Caveats: []string{
		"Even after an explicit stop, launchd starts the agent again at the next login or boot, but the agent then sends nothing to the plane.",
		"This service manager has not been tested on a Mac.",
	}}

	file := sdk.File{Mode: 0o644, Owner: s.User}
	if s.Scope == sdk.ScopeSystem {
		j.UserName, file.Owner = s.User, "root"
		out.StartArgv = sdk.WithSudo("launchctl", "kickstart", "system/"+Label(s))
	} else {
		if !path.IsAbs(f.Home) {
			return sdk.Rendered{}, fmt.Errorf("%w: the account has no home directory", sdk.ErrInvalid)
		}
		out.StartArgv, out.RestartArgv = kickstartArgv(f, s), kickstartArgv(f, s, "-k")
		j.LimitLoadToSessionType = []string{"Aqua", "Background"}
		out.Caveats = append(out.Caveats,
			"In user scope, the agent starts after a reboot only when the account logs in. If it was started in a desktop session, it stops with that session.")
	}

	b, err := plist.MarshalIndent(j, plist.XMLFormat, "\t")
	if err != nil {
		return sdk.Rendered{}, err
	}

	file.Path, file.Content = plistPath(f.Home, s), append(b, '\n')
	out.Files = []sdk.File{file}
	return out, nil
}

func checkSpec(s sdk.Spec) error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w spec: "+format, append([]any{sdk.ErrInvalid}, args...)...)
	}
	if s.Scope != sdk.ScopeUser && s.Scope != sdk.ScopeSystem {
		return bad("scope %q", s.Scope)
	}

	inLabel := []string{s.Name}
	if s.Scope == sdk.ScopeSystem {
		inLabel = append(inLabel, s.User)
	}

	for _, n := range inLabel {
		badStart := strings.HasPrefix(n, ".") || strings.HasPrefix(n, "-")
		badLength := n == "" || len(n) > 63
		if badLength || badStart || strings.Trim(n, alphanumerics+"._-") != "" {
			return bad("name %q", n)
		}
	}

	if len(s.Argv) == 0 || !path.IsAbs(s.Argv[0]) {
		return bad("the path of the program is not absolute")
	}

	for _, v := range append([]string{s.LogFile, s.Latch}, s.Argv...) {
		// XML 1.0 does not allow U+FFFE, U+FFFF or most control characters.
		isControl := func(r rune) bool { return r < 0x20 || r == 0x7f }
		if !utf8.ValidString(v) || strings.ContainsFunc(v, isControl) || strings.ContainsAny(v, "\ufffd\ufffe\uffff") {
			return bad("a property list cannot contain %q", v)
		}
	}

	return nil
}

// candidateDomains returns the launchd domains for the job, the preferred one first. The domain "gui" exists while the
// account is logged in to the desktop. The domain "user" exists as soon as the account has any session.
func candidateDomains(f sdk.Facts, s sdk.Spec) []string {
	if s.Scope == sdk.ScopeSystem {
		return []string{"system"}
	}
	uid := strconv.FormatUint(uint64(f.UID), 10)
	return []string{"gui/" + uid, "user/" + uid}
}

func launchctl(ctx context.Context, h sdk.Host, s sdk.Spec, args ...string) (sdk.Result, error) {
	return h.Run(ctx, sdk.Command{Argv: append([]string{"launchctl"}, args...), AsRoot: s.Scope == sdk.ScopeSystem})
}

// findLoadedJob looks up the job in launchd. It returns the machine's facts, the domain in which the job is loaded, and
// the output of launchctl print. The domain is empty if the job is not loaded. If the job is loaded in two domains,
// findLoadedJob returns the one in which it runs.
func findLoadedJob(ctx context.Context, h sdk.Host, s sdk.Spec) (f sdk.Facts, domain, out string, err error) {
	if f, err = h.Facts(ctx); err != nil {
		return f, "", "", err
	}

	for _, d := range candidateDomains(f, s) {
		r, err := h.Run(ctx, sdk.Command{Argv: []string{"launchctl", "print", d + "/" + Label(s)}})
		if err != nil {
			return f, "", "", err
		}

		printed := string(r.Stdout)
		switch {
		case r.Exit != 0:
		case parseLaunchctlPrint(printed).State == sdk.StateRunning:
			return f, d, printed, nil
		case domain == "":
			domain, out = d, printed
		}
	}

	return f, domain, out, nil
}

// Reload reloads the job if it is currently loaded, because launchd reads a property list only at load time.
func (m Manager) Reload(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	f, d, _, err := findLoadedJob(ctx, h, s)
	if err != nil || d == "" {
		return err
	}
	if err := m.Stop(ctx, h, s); err != nil {
		return err
	}
	if _, err := h.Stat(ctx, plistPath(f.Home, s)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return bootstrap(ctx, h, f, s)
}

func launchctlError(what string, r sdk.Result) error {
	return fmt.Errorf("launchctl %s failed with exit code %d: %s", what, r.Exit, strings.TrimSpace(string(r.Stderr)))
}

// Enable loads the job, which starts it, and makes launchd load it at boot or
// login.
func (Manager) Enable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	f, d, _, err := findLoadedJob(ctx, h, s)
	if err != nil || d != "" {
		return err
	}
	return bootstrap(ctx, h, f, s)
}

// Start loads the job if necessary and starts it.
func (m Manager) Start(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	if err := m.Enable(ctx, h, s); err != nil {
		return err
	}
	return m.kickstart(ctx, h, s)
}

func (Manager) kickstart(ctx context.Context, h sdk.Host, s sdk.Spec, flags ...string) error {
	_, d, _, err := findLoadedJob(ctx, h, s)
	if err != nil {
		return err
	}
	if d == "" {
		return fmt.Errorf("launchd has not loaded %s", Label(s))
	}

	r, err := launchctl(ctx, h, s, append(append([]string{"kickstart"}, flags...), d+"/"+Label(s))...)
	if err != nil {
		return err
	}
	if r.Exit != 0 {
		return launchctlError("kickstart", r)
	}

	return nil
}

// Stop unloads the job. Killing the agent would not work, because KeepAlive would restart it. The property list
// stays, so launchd loads the job again at the next boot or login.
func (Manager) Stop(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return bootout(ctx, h, s)
}

// Restart kills and restarts the agent without unloading the job.
func (m Manager) Restart(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	if err := m.Enable(ctx, h, s); err != nil {
		return err
	}
	return m.kickstart(ctx, h, s, "-k")
}

// Disable unloads the job and prevents launchd from loading it again.
func (m Manager) Disable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	if err := m.Stop(ctx, h, s); err != nil {
		return err
	}

	f, err := h.Facts(ctx)
	if err != nil {
		return err
	}

	for _, d := range candidateDomains(f, s) {
		if _, err := launchctl(ctx, h, s, "disable", d+"/"+Label(s)); err != nil {
			return err
		}
	}

	return nil
}

// Status parses the output of launchctl print. Apple does not guarantee that format, so unexpected output
// results in StateUnknown.
func (Manager) Status(ctx context.Context, h sdk.Host, s sdk.Spec) (sdk.Status, error) {
	st := sdk.Status{State: sdk.StateUnknown}
	f, d, out, err := findLoadedJob(ctx, h, s)
	if err != nil {
		return st, err
	}

	_, statErr := h.Stat(ctx, plistPath(f.Home, s))
	if statErr != nil && !errors.Is(statErr, fs.ErrNotExist) {
		return st, statErr
	}

	switch {
	case d != "":
		st = parseLaunchctlPrint(out)
	case statErr != nil:
		st.State = sdk.StateAbsent
	default:
		st.State = sdk.StateStopped
	}

	st.AtBoot = statErr == nil
	return st, nil
}

func parseLaunchctlPrint(out string) sdk.Status {
	st := sdk.Status{State: sdk.StateUnknown}
	for line := range strings.Lines(out) {
		k, v, ok := strings.Cut(strings.TrimSpace(line), " = ")
		if !ok {
			continue
		}

		switch k {
		case "state":
			if st.Detail != "" {
				continue // launchctl also prints a state for each endpoint, but the state of the job comes first
			}

			st.Detail = v
			switch v {
			case "running":
				st.State = sdk.StateRunning
			case "spawn scheduled", "spawning":
				st.State = sdk.StateStarting
			case "not running", "waiting", "exited":
				st.State = sdk.StateStopped
			}
		case "pid":
			if pid, err := strconv.ParseInt(v, 10, 32); err == nil && pid > 0 {
				st.PID = int(pid)
			}
		case "last exit code":
			number, _, _ := strings.Cut(v, ":")
			if code, err := strconv.ParseInt(number, 10, 32); err == nil {
				n := int(code)
				st.LastExit = &n
			}
		}
	}

	if st.State == sdk.StateStopped && st.LastExit != nil && *st.LastExit != 0 {
		st.State = sdk.StateFailed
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

// Linger returns sdk.ErrUnsupported in user scope, because launchd has no such setting.
func (Manager) Linger(_ context.Context, _ sdk.Host, s sdk.Spec, _ bool) (sdk.Linger, error) {
	if s.Scope != sdk.ScopeSystem {
		return sdk.Linger{}, fmt.Errorf("%w: launchd does not support lingering", sdk.ErrUnsupported)
	}
	return sdk.Linger{Enabled: true}, nil
}

const alphanumerics = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
