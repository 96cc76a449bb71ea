package conformance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/startcommand"
)

// testService is the service that the checks register on a machine.
type testService struct {
	manager  sdk.ServiceManager
	env      ServiceEnv
	host     sdk.Host
	standIns fakeGuardAndSession

	// These describe the files that were written last.
	spec     sdk.Spec
	rendered sdk.Rendered
}

// awaitState waits until the service has the given state.
func (t *testService) awaitState(ctx context.Context, want sdk.State) (sdk.Status, error) {
	for {
		st, err := t.manager.Status(ctx, t.host, t.spec)
		if err == nil && st.State == want {
			return st, nil
		}
		if !waitPollDelay(ctx) {
			return st, errors.Join(fmt.Errorf("the status is %q (%s), not %q", st.State, st.Detail, want), err)
		}
	}
}

// register writes the files, and enables the service. It returns the result of enable.
func (t *testService) register(ctx context.Context, files []sdk.File) (notAtBoot string, err error) {
	if err := t.env.Write(files); err != nil {
		return "", err
	}
	if err := t.manager.Reload(ctx, t.host, t.spec); err != nil {
		return "", err
	}
	return t.enable(ctx)
}

// enable calls Enable, which may fail with ErrUnsupported if it explains why the service cannot start at boot. That reason
// is returned.
func (t *testService) enable(ctx context.Context) (notAtBoot string, err error) {
	err = t.manager.Enable(ctx, t.host, t.spec)
	if errors.Is(err, sdk.ErrUnsupported) && strings.TrimSpace(err.Error()) != sdk.ErrUnsupported.Error() {
		return err.Error(), nil
	}
	return "", err
}

// unregister disables the service, and removes the files.
func (t *testService) unregister(ctx context.Context, files []sdk.File) error {
	if err := t.manager.Disable(ctx, t.host, t.spec); err != nil {
		return err
	}
	if err := t.env.Remove(files); err != nil {
		return err
	}
	if err := t.manager.Reload(ctx, t.host, t.spec); err != nil {
		return err
	}

	_, err := t.awaitState(ctx, sdk.StateAbsent)
	return err
}

// checkLifecycle registers, starts, stops and removes the service.
func checkLifecycle(s *suite, m sdk.ServiceManager, env ServiceEnv, found sdk.Detection) {
	h := &auditingHost{Host: env.Host, pluginDesc: env.Description, phase: sdk.PhaseChange}
	standIns := fakeGuardAndSession{env.Spec}
	t := &testService{manager: m, env: env, host: h, standIns: standIns, spec: standIns.wrappedSpec("first")}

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

	var pid int
	var notAtBoot string

	step("the service is absent before an install", func(ctx context.Context) (err error) {
		if _, err = t.awaitState(ctx, sdk.StateAbsent); err != nil {
			return err
		}
		t.rendered, err = m.Render(ctx, env.Facts, t.spec)
		return err
	})

	step("removing an absent service succeeds", func(ctx context.Context) error {
		return errors.Join(m.Stop(ctx, h, t.spec), m.Disable(ctx, h, t.spec))
	})

	step("the service starts, and its status shows it", func(ctx context.Context) error {
		var err error
		if notAtBoot, err = t.register(ctx, slices.Concat(standIns.wrapperAndGuardFiles(), t.rendered.Files)); err != nil {
			return err
		}
		atBoot := notAtBoot == ""

		started := m.Start(ctx, h, t.spec) // this error matters only if the service is not running afterwards
		st, err := t.awaitState(ctx, sdk.StateRunning)
		switch {
		case err != nil:
			return explainNotRunning(ctx, m, h, t.spec, err, started)
		case st.PID == 0:
			return errors.New("the status has no process ID")
		case st.AtBoot != atBoot:
			return fmt.Errorf("after Enable, the status has AtBoot %t, not %t", st.AtBoot, atBoot)
		}

		pid = st.PID
		return standIns.awaitFakeSession(ctx, h)
	})

	step("starting a running service changes nothing", func(ctx context.Context) error {
		_ = m.Start(ctx, h, t.spec)
		if _, err := t.enable(ctx); err != nil {
			return err
		}
		st, err := t.awaitState(ctx, sdk.StateRunning)
		if err == nil && st.PID != pid {
			return fmt.Errorf("the Start method restarted a running service (process ID changed from %d to %d)", pid, st.PID)
		}
		return err
	})

	step("a restart starts a new process", func(ctx context.Context) error {
		if err := m.Restart(ctx, h, t.spec); err != nil {
			return err
		}
		st, err := t.awaitState(ctx, sdk.StateRunning)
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
		return t.checkRespawn(ctx, "KILL", "a crash")
	})

	step("the service restarts after exit code 0", func(ctx context.Context) error { // R29
		if name := env.Description.Name; name == "launchd" || name == "plain" {
			return skipError("under " + name + ", the agent exits with 0 only when a user stops it")
		}
		awaitSignalHandlers(ctx)
		return t.checkRespawn(ctx, "TERM", "exit code 0")
	})

	step("changed service files take effect", t.checkChangedArguments)       // R4
	step("a changed reference to a script takes effect", t.checkMovedScript) // R4

	step("the service stops, and stopping it again succeeds", func(ctx context.Context) error {
		if err := errors.Join(m.Stop(ctx, h, t.spec), m.Stop(ctx, h, t.spec)); err != nil {
			return err
		}
		_, err := t.awaitState(ctx, sdk.StateStopped)
		return err
	})

	step("the service would start at boot", func(ctx context.Context) error { // R29
		if notAtBoot != "" {
			return skipError("the agent would not start after a reboot, as Enable reports: " + notAtBoot)
		}
		return t.checkStartsAtBoot(ctx)
	})

	step("the command for fleet start starts the service", func(ctx context.Context) error {
		argv := startcommand.Of(ctx, m, env.Facts, t.spec, t.rendered)
		if len(argv) == 0 {
			return skipError("Rendered.StartArgv is empty, so fleet start cannot start this service; if the command needs root, use sdk.WithSudo")
		}
		if t.spec.Scope == sdk.ScopeUser && env.Facts.OS == "linux" { // agentd also sets this variable if the login has not
			argv = append([]string{"/bin/sh", "-c", `XDG_RUNTIME_DIR=${XDG_RUNTIME_DIR:-/run/user/$(id -u)} exec "$@"`, "sh"}, argv...)
		}

		removed, err := t.removeRuntimeDir(ctx)
		if err != nil {
			return err
		}

		ran, err := h.Run(ctx, sdk.Command{Argv: argv})
		if err != nil {
			return err
		}
		if ran.Exit != 0 {
			return fmt.Errorf("%q failed with exit code %d: %s", argv, ran.Exit, strings.TrimSpace(string(ran.Stderr)))
		}

		if removed {
			if err := t.awaitRuntimeDir(ctx); err != nil {
				return err
			}
		}
		if _, err := t.awaitState(ctx, sdk.StateRunning); err != nil {
			return fmt.Errorf("after %q, %w", argv, err)
		}
		if err := m.Stop(ctx, h, t.spec); err != nil {
			return err
		}

		_, err = t.awaitState(ctx, sdk.StateStopped)
		return err
	})

	step("the service does not start while the latch exists", func(ctx context.Context) error { // R29
		if !found.LatchAware {
			return skipError("Detect reports that the service manager ignores the latch")
		}
		if err := env.SetLatch(true); err != nil {
			return err
		}

		_ = m.Start(ctx, h, t.spec)
		if st, err := t.awaitState(ctx, sdk.StateStopped); err != nil {
			return err
		} else if st.PID != 0 {
			return fmt.Errorf("the service started (process %d) even though the latch file exists", st.PID)
		}

		if err := env.SetLatch(false); err != nil {
			return err
		}

		_ = m.Start(ctx, h, t.spec)
		_, err := t.awaitState(ctx, sdk.StateRunning)
		return err
	})

	step("the service is removed completely", func(ctx context.Context) error {
		_ = m.Start(ctx, h, t.spec)
		return t.unregister(ctx, t.rendered.Files)
	})
}
