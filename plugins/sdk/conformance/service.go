package conformance

import (
	"context"
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/startcommand"
)

// ServiceEnv is the test environment for the Service function.
type ServiceEnv struct {
	Description sdk.Description
	Host        sdk.Host
	// Facts and Spec are the arguments for Render. The program in Spec must exit on SIGTERM.
	// If Live is set, the program must exist and must be able to run on the machine.
	Facts sdk.Facts
	Spec  sdk.Spec
	// Live allows the checks to register, start, stop and remove the service. The Write and Remove functions
	// install and delete the rendered files, as fleet would. SetLatch creates and removes the latch.
	Live     bool
	Write    func([]sdk.File) error
	Remove   func([]sdk.File) error
	SetLatch func(on bool) error
}

// awkwardDirNames lists directory names with special characters.
var awkwardDirNames = []string{
	"with space", "quote'single", `quote"double`, `back\slash`, "dollar$HOME", "percent%h%%", "semi;colon",
	"amp&<tag>", "ünïcødé-日本", "glob*?[x]", "equals=sign", "tilde~", "brace{a,b}", "hash#mark", "paren(s)", "!bang", "`tick`",
}

// Service runs the conformance checks for a service manager, and returns their results.
//
// The rule for paths: Render must reject a path or argument that contains a control character or invalid UTF-8, even
// if it could quote it. Spec.Check does that. For any other character, such as a space or a quote, Render may either
// quote it correctly or return an error.
func Service(ctx context.Context, m sdk.ServiceManager, env ServiceEnv) []Check {
	s := &suite{ctx: ctx}
	var found sdk.Detection
	s.runCheck("only commands in the description run before the host key is confirmed", func(ctx context.Context) error {
		h := &auditingHost{Host: env.Host, pluginDesc: env.Description, phase: sdk.PhaseUnconfirmed}
		d, err := m.Detect(ctx, h)
		if len(h.deniedCommands) > 0 {
			return fmt.Errorf("the plugin ran %s, which its description does not list", strings.Join(h.deniedCommands, ", "))
		}
		found = d
		return err
	})

	if env.Spec.Details == nil {
		env.Spec.Details = found.Details
	}

	s.runCheck("detect returns a score and a reason", func(context.Context) error {
		switch {
		case found.Score < 0 || found.Score > 100:
			return fmt.Errorf("the score is %d, not between 0 and 100", found.Score)
		case found.Reason == "":
			return errors.New("the score has no reason")
		case found.Score > 0 && len(found.Scopes) == 0:
			return errors.New("the score is positive, but no scope is supported")
		}
		return nil
	})

	s.runCheck("render gives the same files for the same input", func(ctx context.Context) error {
		a, err := m.Render(ctx, env.Facts, env.Spec)
		if err != nil {
			return err
		}

		b, err := m.Render(ctx, env.Facts, env.Spec)
		if err != nil {
			return err
		}
		if !reflect.DeepEqual(a, b) {
			return errors.New("two calls of Render returned different files for the same facts and spec")
		}

		return checkRendered(a, env.Spec)
	})

	s.runCheck("render handles directories with special characters", func(ctx context.Context) error {
		var problems []string
		for _, a := range awkwardDirNames {
			spec := specInDir(env.Spec, path.Join("/srv", a))
			r, err := m.Render(ctx, env.Facts, spec)
			if err != nil {
				continue
			}
			if err := checkRendered(r, spec); err != nil {
				problems = append(problems, fmt.Sprintf("%q: %v", a, err))
			}
		}

		return joinProblems(problems)
	})

	s.runCheck("render refuses names and paths that would add lines to a service file", func(ctx context.Context) error {
		var problems []string
		for _, name := range []string{"", "../x", "a/b", "a b", "a\nb"} {
			spec := env.Spec
			spec.Name = name
			if _, err := m.Render(ctx, env.Facts, spec); err == nil {
				problems = append(problems, fmt.Sprintf("the name %q was accepted in Spec.Name", name))
			}
		}

		for _, a := range []string{"line\nExecStartPre=/bin/injected", "cr\rinjected", "nul\x00injected", "not\xffutf8"} {
			spec := specInDir(env.Spec, path.Join("/srv", a))
			if _, err := m.Render(ctx, env.Facts, spec); err == nil {
				problems = append(problems, fmt.Sprintf("the path %q was accepted in %s", a, unvalidatedSpecFields(ctx, m, env, a)))
			}
		}

		if problems != nil {
			return fmt.Errorf("call Spec.Check in Render: %w", joinProblems(problems))
		}

		return nil
	})

	s.runCheck("an unreachable machine has an unknown status", func(ctx context.Context) error {
		st, err := m.Status(ctx, unreachableHost{env.Facts}, env.Spec)
		if err == nil && st.State != sdk.StateUnknown {
			return fmt.Errorf("the Status method returned state %q for an unreachable machine", st.State)
		}
		return nil
	})

	s.runCheck("calls return soon after their context ends", func(ctx context.Context) error {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		return expectPromptReturn("its context had ended", func() { _, _ = m.Status(ctx, env.Host, env.Spec) })
	})

	checkStartAndArgv(s, m, env)
	if !env.Live {
		s.runCheck("a test service", func(context.Context) error { return skipError("the test may not change anything here") })
		return s.results
	}

	s.runCheck("the service manager supports this machine", func(context.Context) error {
		if found.Score == 0 || !slices.Contains(found.Scopes, env.Spec.Scope) {
			return fmt.Errorf("the service manager does not support scope %s on this machine: %s", env.Spec.Scope, found.Reason)
		}
		return nil
	})

	checkLifecycle(s, m, env, found)
	return s.results
}

// joinProblems returns one error for all problems, or nil if there are none.
func joinProblems(problems []string) error {
	if len(problems) == 0 {
		return nil
	}
	return errors.New(strings.Join(problems, "; "))
}

// specInDir returns a copy of the spec for an installation in another directory.
func specInDir(s sdk.Spec, dir string) sdk.Spec {
	s.DataDir, s.Latch, s.LogFile = dir, path.Join(dir, "latch"), path.Join(dir, "log")
	s.Argv = append([]string{path.Join(dir, "agentd")}, s.Argv[1:]...)
	s.Argv = append(s.Argv, "--data", dir)
	return s
}

// unvalidatedSpecFields names the fields of the spec from which Render copies a bad text into its files. If there is none, it
// names all fields in which specInDir() puts the text.
func unvalidatedSpecFields(ctx context.Context, m sdk.ServiceManager, env ServiceEnv, text string) string {
	bad := specInDir(env.Spec, path.Join("/srv", text))
	var all, copied []string
	for _, field := range []struct {
		name  string
		spoil func(*sdk.Spec)
	}{
		{"Spec.Argv", func(s *sdk.Spec) { s.Argv = bad.Argv }},
		{"Spec.DataDir", func(s *sdk.Spec) { s.DataDir = bad.DataDir }},
		{"Spec.LogFile", func(s *sdk.Spec) { s.LogFile = bad.LogFile }},
		{"Spec.Latch", func(s *sdk.Spec) { s.Latch = bad.Latch }},
	} {
		all = append(all, field.name)
		spec := env.Spec
		field.spoil(&spec)
		r, err := m.Render(ctx, env.Facts, spec)
		if err == nil && slices.ContainsFunc(r.Files, func(f sdk.File) bool { return strings.Contains(f.Path+string(f.Content), text) }) {
			copied = append(copied, field.name)
		}
	}

	if len(copied) == 0 {
		copied = all
	}

	return strings.Join(copied, ", ")
}

func checkRendered(r sdk.Rendered, spec sdk.Spec) error {
	if r.Unit == "" || len(r.Files) == 0 {
		return errors.New("the unit name or the files are missing")
	}

	for _, f := range r.Files {
		switch {
		case !path.IsAbs(f.Path) || path.Clean(f.Path) != f.Path:
			return fmt.Errorf("path %q is not absolute and clean", f.Path)
		case f.Mode.Perm()&0o022 != 0 || f.Mode.Perm()&0o400 == 0:
			return fmt.Errorf("%s has mode %04o; its owner must be able to read it, and nobody else may be able to write to it", f.Path, f.Mode.Perm())
		case f.Owner != "root" && f.Owner != spec.User:
			return fmt.Errorf("the owner of %s is %q, not root or the account of the service", f.Path, f.Owner)
		case len(f.Content) == 0:
			return fmt.Errorf("%s is empty", f.Path)
		}
	}

	return nil
}

// checkLifecycle registers, starts, stops and removes the service.
func checkLifecycle(s *suite, m sdk.ServiceManager, env ServiceEnv, found sdk.Detection) {
	h := &auditingHost{Host: env.Host, pluginDesc: env.Description, phase: sdk.PhaseChange}
	standIns := fakeGuardAndSession{env.Spec}
	spec := standIns.wrappedSpec()

	is := func(ctx context.Context, want ...sdk.State) (sdk.Status, error) {
		var st sdk.Status
		var err error
		for {
			if st, err = m.Status(ctx, h, spec); err == nil && slices.Contains(want, st.State) {
				return st, nil
			}
			if !waitPollDelay(ctx) {
				return st, errors.Join(fmt.Errorf("the status is %q (%s), not %q", st.State, st.Detail, want), err)
			}
		}
	}

	// If a step fails, the later steps are skipped, because they depend on it.
	ok := true
	step := func(name string, f func(ctx context.Context) error) {
		s.runCheckWithTimeout(stepTimeout, name, func(ctx context.Context) error {
			if !ok {
				return skipError("an earlier step failed")
			}
			err := f(ctx)
			if _, skipped := err.(skipError); !skipped {
				ok = err == nil
			}
			return err
		})
	}

	// Enable may fail with ErrUnsupported, provided that the error explains why the service cannot start at boot.
	enable := func(ctx context.Context) (atBoot bool, err error) {
		err = m.Enable(ctx, h, spec)
		if errors.Is(err, sdk.ErrUnsupported) && strings.TrimSpace(err.Error()) != sdk.ErrUnsupported.Error() {
			return false, nil
		}
		return err == nil, err
	}

	var r sdk.Rendered
	var pid int
	var atBoot bool

	step("the service is absent before an install", func(ctx context.Context) (err error) {
		if _, err = is(ctx, sdk.StateAbsent); err != nil {
			return err
		}
		r, err = m.Render(ctx, env.Facts, spec)
		return err
	})

	step("removing an absent service succeeds", func(ctx context.Context) error {
		return errors.Join(m.Stop(ctx, h, spec), m.Disable(ctx, h, spec))
	})

	step("the service starts, and its status shows it", func(ctx context.Context) error {
		if err := env.Write(append(standIns.wrapperAndGuardFiles(), r.Files...)); err != nil {
			return err
		}
		if err := m.Reload(ctx, h, spec); err != nil {
			return err
		}

		var err error
		if atBoot, err = enable(ctx); err != nil {
			return err
		}

		started := m.Start(ctx, h, spec) // this error matters only if the service is not running afterwards
		st, err := is(ctx, sdk.StateRunning)
		switch {
		case err != nil:
			return explainNotRunning(ctx, m, h, spec, err, started)
		case st.PID == 0:
			return errors.New("the status has no process ID")
		case st.AtBoot != atBoot:
			return fmt.Errorf("after Enable, the status has AtBoot %t, not %t", st.AtBoot, atBoot)
		}

		pid = st.PID
		return standIns.awaitFakeSession(ctx, h)
	})

	step("starting a running service changes nothing", func(ctx context.Context) error {
		_ = m.Start(ctx, h, spec)
		if _, err := enable(ctx); err != nil {
			return err
		}
		st, err := is(ctx, sdk.StateRunning)
		if err == nil && st.PID != pid {
			return fmt.Errorf("the Start method restarted a running service (process ID changed from %d to %d)", pid, st.PID)
		}
		return err
	})

	step("a restart starts a new process", func(ctx context.Context) error {
		if err := m.Restart(ctx, h, spec); err != nil {
			return err
		}
		st, err := is(ctx, sdk.StateRunning)
		if err == nil && st.PID == pid {
			return fmt.Errorf("process %d is still running", pid)
		}
		return err
	})

	// Later steps do not depend on these two checks.
	for _, c := range []struct {
		name  string
		check func(context.Context, sdk.Host) error
	}{
		{"the guard runs before each start", standIns.checkGuardRan},
		{"sessions survive a restart", standIns.checkAndKillSession},
	} {
		s.runCheck(c.name, func(ctx context.Context) error {
			if !ok {
				return skipError("an earlier step failed")
			}
			return c.check(ctx, h)
		})
	}

	step("the service restarts after a crash", func(ctx context.Context) error { // R29
		return standIns.checkCrashRestart(ctx, h, func() sdk.Status {
			st, _ := m.Status(ctx, h, spec)
			return st
		})
	})

	step("the service stops, and stopping it again succeeds", func(ctx context.Context) error {
		if err := errors.Join(m.Stop(ctx, h, spec), m.Stop(ctx, h, spec)); err != nil {
			return err
		}
		_, err := is(ctx, sdk.StateStopped)
		return err
	})

	step("the command for fleet start starts the service", func(ctx context.Context) error {
		argv := startcommand.Of(ctx, m, env.Facts, spec, r)
		if len(argv) == 0 {
			return skipError("Rendered.StartArgv is empty, so fleet start cannot start this service; if the command needs root, use sdk.WithSudo")
		}
		if spec.Scope == sdk.ScopeUser && env.Facts.OS == "linux" { // agentd also sets this variable if the login has not
			argv = append([]string{"/bin/sh", "-c", `XDG_RUNTIME_DIR=${XDG_RUNTIME_DIR:-/run/user/$(id -u)} exec "$@"`, "sh"}, argv...)
		}

		ran, err := h.Run(ctx, sdk.Command{Argv: argv})
		if err != nil {
			return err
		}
		if ran.Exit != 0 {
			return fmt.Errorf("%q failed with exit code %d: %s", argv, ran.Exit, strings.TrimSpace(string(ran.Stderr)))
		}

		if _, err := is(ctx, sdk.StateRunning); err != nil {
			return fmt.Errorf("after %q, %w", argv, err)
		}
		if err := m.Stop(ctx, h, spec); err != nil {
			return err
		}

		_, err = is(ctx, sdk.StateStopped)
		return err
	})

	step("the service does not start while the latch exists", func(ctx context.Context) error { // R29
		if !found.LatchAware {
			return skipError("Detect reports that the service manager ignores the latch")
		}
		if err := env.SetLatch(true); err != nil {
			return err
		}

		_ = m.Start(ctx, h, spec)
		if st, err := is(ctx, sdk.StateStopped); err != nil {
			return err
		} else if st.PID != 0 {
			return fmt.Errorf("the service started (process %d) even though the latch file exists", st.PID)
		}

		if err := env.SetLatch(false); err != nil {
			return err
		}

		_ = m.Start(ctx, h, spec)
		_, err := is(ctx, sdk.StateRunning)
		return err
	})

	step("the service is removed completely", func(ctx context.Context) error {
		_ = m.Start(ctx, h, spec)
		if err := m.Disable(ctx, h, spec); err != nil {
			return err
		}

		if err := env.Remove(r.Files); err != nil {
			return err
		}
		if err := m.Reload(ctx, h, spec); err != nil {
			return err
		}

		_, err := is(ctx, sdk.StateAbsent)
		return err
	})
}
