package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/plugins/sdk"
)

// useUserScope is the hint for a machine without a usable service manager.
const useUserScope = "use --scope user, which needs no service manager"

// chooseManager selects and starts a service-manager plugin. It uses the plugin named in the options or in the
// service record. Otherwise it picks the plugin with the best score on this machine.
func (r *run) chooseManager(ctx context.Context) (register.Manager, error) {
	want := r.o.Manager
	if want == "auto" || want == "" {
		want = ""
		if r.record != nil && r.record.Scope == r.scope {
			return r.Launch(ctx, r.record.Manager)
		}
	}
	if want != "" && r.record != nil && r.record.Manager != want {
		return nil, fault.New(fault.Refused, "service_manager", "the machine's agent is registered with the service manager %s", r.record.Manager).
			WithHint("to change the service manager, run fleet uninstall first")
	}
	names := []string{want}
	if want == "" {
		names = r.Managers(r.facts.GOOS, r.facts.GOARCH)
	}
	l := register.Launcher{Launch: r.Launch, Notef: r.Notef, Host: func(d sdk.Description) sdk.Host { return r.remote.For(d) }, Otherwise: useUserScope}
	m, found, err := l.Best(ctx, names, r.scope)
	r.detected = &found
	return m, err
}

// closeManager stops the plugin of a service manager.
func (e *Env) closeManager(m register.Manager) {
	if err := m.Close(); err != nil {
		e.Notef("cannot stop the service manager plugin: %v", err)
	}
}

// agentService describes the agentd service to be managed through r.manager.
func (r *run) agentService() *register.Service {
	s := &register.Service{Manager: r.manager, Found: r.detected, Host: r.remote.For(r.manager.Description()),
		Spec: register.Spec(r.dirs, r.scope, r.facts.User),
		Write: func(ctx context.Context, f sdk.File) (bool, error) {
			return r.remote.WriteFile(ctx, f.Path, f.Content, f.Mode, f.Owner == "root")
		}}
	s.Spec.Name = register.RecordedName(r.dirs.Data, r.record)
	if r.facts.UID != 0 {
		s.Sudo = func(ctx context.Context) (_ bool, err error) {
			r.facts.Sudo, err = r.conn.Sudo(ctx)
			return r.facts.Sudo, err
		}
	}
	return s
}

// service registers agentd and starts it, unless a person stopped it.
func (r *run) service(ctx context.Context) (bool, string, error) {
	s := r.agentService()
	if err := s.SettleName(ctx, r.remote, r.record); err != nil {
		return false, "", err
	}
	renamed := s.Spec.Name != register.RecordedName(r.dirs.Data, r.record)
	reg, err := s.Register(ctx)
	if err != nil {
		return false, "", err
	}
	r.record = &reg.Record
	raised, err := r.raiseLimits(ctx, s)
	if err != nil {
		return false, "", err
	}
	reg.Changed = reg.Changed || raised
	moved, err := r.listen(ctx)
	if err != nil {
		return false, "", err
	}
	detail := strings.Join(reg.Caveats, "; ")
	if r.found.latched {
		if err := r.linkStopped(ctx); err != nil {
			r.Notef("cannot record the SSH destination of the stopped machine: %v", err)
		}
		return false, "", fault.New(fault.Refused, "stopped", "the agent is installed, but a person stopped it, and an install does not start it again").
			WithHint("fleet start %s", r.admitted.Machine)
	}
	running := reg.Before.State == sdk.StateRunning
	// "stale" means that the running agentd needs a restart. For example, an earlier install may have been
	// interrupted after it made the new version current, so that agentd still runs the former version.
	stale := running && (r.former != "" || moved || !r.runsVersion(ctx, r.version) || r.missesCredential(ctx))
	switch {
	case r.trial:
		// SettleName stops the agent when it renames the service. Restart the agent, because only a running
		// agent can give the new version its trial run.
		if renamed {
			if err := s.Manager.Start(ctx, s.Host, s.Spec); err != nil {
				return false, "", err
			}
			if _, err := r.awaitCheck(ctx, time.Time{}); err != nil {
				return false, "", err
			}
		}
		// Exclude the new version from automatic updates, in case it fails. The exclusion is removed once that
		// version completes a check.
		r.setHeld(ctx, r.version)
		err := r.try(ctx, r.version, false)
		if f := fault.Of(err); f != nil && f.Code == wire.CodeDeferred { // a session or other work has just started
			r.setHeld(ctx, r.found.held)
			detail = strings.TrimPrefix(detail+"; "+r.keepFormer(f), "; ")
		} else if err != nil {
			return false, "", err
		}
	case stale:
		if err := r.restartAgent(ctx, s); err != nil {
			return false, "", err
		}
	case running && reg.Changed:
		if err := s.Restart(ctx); err != nil {
			return false, "", err
		}
	case !running:
		s.Start(ctx)
	}
	if err := s.AwaitRunning(ctx); err != nil {
		return false, "", err
	}
	return running && !reg.Changed && !stale, detail, nil
}

// listen stores the --listen address on the machine. The setting is a file in the data directory, so it
// survives updates, rollbacks and changes to the service.
func (r *run) listen(ctx context.Context) (changed bool, err error) {
	if r.o.Listen == "" {
		return false, nil
	}
	file := path.Join(r.dirs.Data, place.ListenFile)
	if r.o.Listen != "off" {
		if changed, err = r.remote.WriteFile(ctx, file, []byte(r.o.Listen+"\n"), 0o600, false); err != nil {
			return false, fmt.Errorf("cannot write the agent's listen address: %w", err)
		}
		return changed, nil
	}
	if _, _, err := r.remote.ReadFile(ctx, file, 0); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return true, r.remote.Remove(ctx, false, file)
}
