package osservice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/backoff"
	"fleet.example/fleet/plugins/logind"
	"fleet.example/fleet/plugins/sdk"
)

// ManagerPlugin is a running service manager plugin.
type ManagerPlugin interface {
	sdk.ServiceManager
	Description() sdk.Description
	Close() error
}

// LaunchFunc returns a function that starts the named service manager plugin from the catalog.
func LaunchFunc(c *plugin.Catalog) func(ctx context.Context, name string) (ManagerPlugin, error) {
	return func(ctx context.Context, name string) (ManagerPlugin, error) {
		s, err := c.LaunchServiceManager(ctx, name)
		if err != nil {
			return nil, err // returning s would produce a non-nil interface that holds a nil pointer
		}
		return s, nil
	}
}

// Launcher starts service manager plugins for one machine.
type Launcher struct {
	Launch  func(ctx context.Context, name string) (ManagerPlugin, error)
	HostFor func(sdk.Description) sdk.Host // returns the Host through which the described plugin accesses the machine
	Notef   func(format string, args ...any)
	Warnf   func(format string, args ...any) // reports a plugin that failed, when LaunchBest chooses another one
	// NoSystemManagerHint is the hint to show if no service manager can run the agent in system scope.
	NoSystemManagerHint string
}

// LaunchBest starts the plugins in parallel and returns the highest-scoring one that supports the scope. It
// stops the others. Parallel starts save time, because starting a plugin is mostly waiting.
func (l Launcher) LaunchBest(ctx context.Context, managers plugin.ServiceManagerList, scope string) (ManagerPlugin, sdk.Detection, error) {
	names := managers.UsableNames
	type candidate struct {
		manager   ManagerPlugin
		detection sdk.Detection
		err       error
	}

	all := make([]candidate, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			c := &all[i]
			c.manager, c.err = l.Launch(ctx, name)
			if c.err == nil {
				c.detection, c.err = c.manager.Detect(ctx, l.HostFor(c.manager.Description()))
			}
		})
	}

	wg.Wait()
	// An interrupt makes plugins fail, which says nothing about the machine. The best one may be among them.
	interrupted := ctx.Err()
	best := -1

	why := slices.Clone(managers.RefusedWithReasons)
	for i, c := range all {
		switch {
		case interrupted != nil:
		case c.err != nil:
			why = append(why, names[i]+": "+c.err.Error())
		case UnusableReason(c.detection, scope) != "":
			why = append(why, names[i]+": "+UnusableReason(c.detection, scope))
		case best < 0 || c.detection.Score > all[best].detection.Score:
			best = i
		}
	}

	for i, c := range all {
		if i == best || c.manager == nil {
			continue
		}
		if err := c.manager.Close(); err != nil {
			l.Notef("cannot stop the service manager plugin: %v", err)
		}
	}

	if interrupted != nil {
		return nil, sdk.Detection{}, fmt.Errorf("cannot choose a service manager: %w", interrupted)
	}

	if best < 0 {
		if len(why) == 1 && len(all) == 1 && all[0].err != nil {
			return nil, sdk.Detection{}, all[0].err
		}
		return nil, sdk.Detection{}, NoManagerError(scope, why, l.NoSystemManagerHint)
	}

	for _, w := range why {
		l.Notef("cannot use service manager %s", w)
	}

	for i, c := range all {
		if c.err != nil {
			l.Warnf("using the service manager %s, because %s failed: %v; after fixing it, switch by installing again with --service-manager %[2]s",
				names[best], names[i], c.err)
		}
	}

	return all[best].manager, all[best].detection, nil
}

// UnusableReason says why a service manager cannot run the agent in a scope. It returns "" if the
// service manager can run the agent.
func UnusableReason(d sdk.Detection, scope string) string {
	switch {
	case d.Score == 0 || len(d.Scopes) == 0:
		return cmp.Or(d.Reason, "the plugin gave no reason")
	case !slices.Contains(d.Scopes, sdk.Scope(scope)):
		return describeOnlyScope(d.Scopes[0])
	}
	return ""
}

func describeOnlyScope(scope sdk.Scope) string {
	return fmt.Sprintf("it supports only %s scope", scope)
}

// NoManagerError returns the error for a machine on which no service manager can run the agent. `why` has one
// reason for each service manager. In system scope, systemHint becomes the hint (see Launcher.NoSystemManagerHint).
func NoManagerError(scope string, why []string, systemHint string) error {
	if len(why) == 0 {
		return fault.New(fault.Refused, "service_manager", "no service manager can run the agent in %s scope: fleet has no plugin for this system", scope).
			WithHint("fleet plugin ls shows where fleet looks for plugins")
	}

	f := fault.New(fault.Refused, "service_manager", "no service manager can run the agent in %s scope: %s", scope, strings.Join(why, "; "))
	if scope == agentpath.ScopeSystem {
		return f.WithHint("%s", systemHint)
	}
	if slices.ContainsFunc(why, func(reason string) bool { return strings.HasSuffix(reason, describeOnlyScope(sdk.ScopeSystem)) }) {
		return f.WithHint("install with --scope system, which needs root or sudo; with a bundle, run it as root")
	}

	return f
}

// Service is the agent's service on one machine.
type Service struct {
	Manager    ManagerPlugin
	Detection  *sdk.Detection // the result of Manager.Detect; if it is nil, Register calls Detect
	Host       sdk.Host       // gives Manager access to the machine
	Spec       sdk.Spec
	FilesState servicestate.State // what fleet recorded about the files; zero if there is no record
	// WriteFile replaces a file atomically.
	WriteFile func(ctx context.Context, f sdk.File) (changed bool, err error)
	// TrySudo checks whether the account can use sudo, and if so enables sudo for commands that run through Host.
	// Register calls TrySudo only if lingering cannot be enabled without sudo. If TrySudo is nil, Register does not use
	// sudo.
	TrySudo func(ctx context.Context) (bool, error)
	// EnableLingerAsRoot is the last resort for lingering. It may prompt for the sudo password, and can be nil.
	EnableLingerAsRoot func(ctx context.Context)

	lastStartOutput string // the error and output from the last start attempt, which FailureWithLog reports
}

// Registration is the result of Register.
type Registration struct {
	Record         wire.ServiceRecord
	FilesChanged   bool       // a service file has changed
	PreviousStatus sdk.Status // the service's status before Register enabled it
	Caveats        []string   // limitations of the service, to show to the person
	// LingerBlocker is set if the service needs lingering, and it is still disabled.
	LingerBlocker *wire.Blocker
}

// Register writes the service files and the service record for a version of the agent, and enables the service. It
// does not start the service. `before` is the existing record, or nil.
func (s *Service) Register(ctx context.Context, version string, before *wire.ServiceRecord) (r Registration, err error) {
	if s.Detection == nil {
		found, err := s.Manager.Detect(ctx, s.Host)
		if err != nil {
			return r, err
		}
		s.Detection = &found
	}

	if s.Spec.Details == nil {
		s.Spec.Details = s.Detection.Details
	}

	rendered, err := s.Render(ctx)
	if err != nil {
		return r, err
	}

	registered := s.IsRegisteredAs(before)
	if registered && before.Unit != rendered.Unit {
		return r, fault.New(fault.Refused, "service_manager",
			"the plugin would rename the service %s to %s, but its files cannot be replaced", before.Unit, rendered.Unit).
			WithHint("uninstall the agent, and install it again")
	}

	// Create the log directory before writing the service files, because some service managers start a service as
	// soon as its files exist.
	if err := MakeLogDir(ctx, s.Host, s.Spec); err != nil {
		return r, err
	}
	if err := s.WriteCrashGuard(ctx); err != nil {
		return r, err
	}

	var kept []string
	if r.FilesChanged, kept, err = s.writeFiles(ctx, rendered.Files, registered); err != nil {
		return r, err
	}

	r.Record = NewRecord(s.Spec, s.Manager.Description(), *s.Detection, rendered)
	if registered && len(kept) > 0 {
		r.Record = *before
	}

	if err := s.WriteRecord(ctx, r.Record); err != nil {
		return r, err
	}

	if len(kept) == 0 {
		state := servicestate.State{AppliedVersionID: version, WrittenFiles: FileHashes(rendered.Files), DetectionDetails: s.Spec.Details}
		if err := s.writeDataFile(ctx, servicestate.File, state.Encode()); err != nil {
			return r, err
		}
	}

	if r.FilesChanged {
		if err := s.Manager.Reload(ctx, s.Host, s.Spec); err != nil {
			return r, err
		}
	}

	if r.PreviousStatus, err = s.Manager.Status(ctx, s.Host, s.Spec); err != nil {
		return r, err
	}

	r.Caveats = slices.Clone(rendered.Caveats)
	for _, file := range kept {
		r.Caveats = append(r.Caveats, "left "+file+" unchanged; to replace it, run fleet update with --overwrite-service-files")
	}

	if r.FilesChanged || !r.PreviousStatus.AtBoot {
		err := s.Manager.Enable(ctx, s.Host, s.Spec)
		switch {
		case errors.Is(err, sdk.ErrUnsupported):
			r.Caveats = append(r.Caveats, "the agent does not start after a reboot: "+strings.TrimPrefix(err.Error(), sdk.ErrUnsupported.Error()+": "))
		case err != nil:
			return r, err
		}
	}

	s.MarkBootSupported(ctx)
	if s.Spec.Scope == sdk.ScopeUser {
		s.enableLinger(ctx, &r)
	}

	if added, err := AddReviveLine(ctx, s.Host, &r.Record); err != nil {
		r.Caveats = append(r.Caveats, "cannot add the crontab line that restarts the agent: "+err.Error())
	} else if added {
		r.Caveats = append(r.Caveats, ReviveNote)
	}

	return r, nil
}

// enableLinger enables systemd lingering if the service needs it to keep running after logout. On failure, it adds
// a warning to r.
func (s *Service) enableLinger(ctx context.Context, r *Registration) {
	l, err := s.Manager.Linger(ctx, s.Host, s.Spec, false)
	if err == nil && !l.Enabled && logind.HomeNeedsLogin(ctx, s.Host) {
		r.Caveats = append(r.Caveats, logind.LockedHomeDetail)
		return
	}

	if err == nil && !l.Enabled {
		l, err = s.Manager.Linger(ctx, s.Host, s.Spec, true)
	}
	if err == nil && !l.Enabled && s.TrySudo != nil {
		var can bool
		can, err = s.TrySudo(ctx)
		if can {
			l, err = s.Manager.Linger(ctx, s.Host, s.Spec, true)
		}
	}
	if err == nil && !l.Enabled && s.EnableLingerAsRoot != nil {
		s.EnableLingerAsRoot(ctx)
		l, err = s.Manager.Linger(ctx, s.Host, s.Spec, true)
	}

	switch {
	case errors.Is(err, sdk.ErrUnsupported):
	case err != nil:
		r.Caveats = append(r.Caveats, "cannot check whether lingering is enabled for the account: "+err.Error())
	case !l.Enabled:
		caveat := "the agent will stop when the account logs out"
		r.LingerBlocker = &wire.Blocker{Code: wire.CodeLingerDisabled, Severity: wire.SeverityBlock, Detail: caveat, Remedy: l.Remedy}
		if remedy := fault.SuggestedBy(s.Manager.Description().Name, l.Remedy); remedy != "" {
			caveat += "; " + remedy
		}
		r.Caveats = append(r.Caveats, caveat)
	}
}

// AwaitRunning waits until the service manager reports that the service is running.
func (s *Service) AwaitRunning(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout+5*time.Second)
	defer cancel()

	var st sdk.Status
	delays := backoff.Delays{First: 50 * time.Millisecond, Limit: time.Second}
	for {
		now, err := s.Manager.Status(ctx, s.Host, s.Spec)
		if err == nil { // keep the previous status if this call has timed out
			st = now
		}

		switch {
		case err != nil && ctx.Err() == nil:
			return s.wrapManagerError(ctx, "cannot read the status of the agent's service", err)
		case st.State == sdk.StateRunning:
			return nil
		case st.State == sdk.StateFailed || ctx.Err() != nil:
			return s.FailureWithLog(ctx, fmt.Sprintf("the agent is not running: its service has state %q, details %q", st.State, st.Detail))
		}

		delays.Wait(ctx) // if the context ends, the next round reports the last status
	}
}
