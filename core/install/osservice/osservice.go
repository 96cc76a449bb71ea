// Package osservice describes the installed agent as a service and registers it.
//
// `fleet install` over SSH and `agentd enroll` on the machine itself register the same service with the same
// service manager plugins. agentd contains no gRPC, so `agentd enroll` runs fleet-plugins to register the service.
//
// A registration can be interrupted and repeated. Each file is written completely or not
// at all, the service record is written before the service is enabled, and a file that
// already has the right content is not written again. An agent that a user has stopped
// is never started (R29).
//
// The package must know nothing about the plane or credentials.
package osservice

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/plugins/sdk"
)

// Verb is the argument that makes fleet-plugins register the agent.
const Verb = "register"

// registerTimeout is the time limit for the whole registration.
const registerTimeout = 3 * time.Minute

type options struct {
	dirs           agentpath.Dirs
	scope, manager string
	checkOnly      bool
}

// RegisterMain runs the program and returns its exit code. It prints one
// wire.ServiceRegistration document.
func RegisterMain(args []string, version string, stdout, stderr io.Writer) int {
	stderr = printable.NewWriter(stderr) // escape control characters, because plugins can write part of the text
	var o options
	f := flag.NewFlagSet("register", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&o.dirs.Data, "data", "", "absolute path of the agent's data `directory`")
	f.StringVar(&o.dirs.Runtime, "runtime", "", "absolute path of the `directory` for the agent's sockets")
	f.StringVar(&o.scope, "scope", "", "`scope` of the service: user or system")
	f.StringVar(&o.manager, "manager", "auto", "the `name` of the service manager plugin")
	f.BoolVar(&o.checkOnly, "check", false, "only check whether a service manager can run the agent")
	if err := f.Parse(args); err != nil {
		return 2
	}

	validScope := o.scope == agentpath.ScopeUser || o.scope == agentpath.ScopeSystem
	if f.NArg() > 0 || !filepath.IsAbs(o.dirs.Data) || !filepath.IsAbs(o.dirs.Runtime) || !validScope {
		fmt.Fprintln(stderr, "usage: register --data DIR --runtime DIR --scope user|system [--manager NAME] [--check]")
		return 2
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	ctx, cancel := context.WithTimeout(ctx, registerTimeout)
	defer cancel()

	doc, err := run(ctx, o, version, stderr)
	if err == nil {
		err = json.NewEncoder(stdout).Encode(doc)
	}
	if err != nil {
		fmt.Fprintln(stderr, err)
		if hint := fault.Of(err).Hint; hint != "" {
			fmt.Fprintln(stderr, hint)
		}
		return 1
	}

	return 0
}

func run(ctx context.Context, o options, version string, stderr io.Writer) (wire.ServiceRegistration, error) {
	facts, err := localhost.GatherFacts()
	if err != nil {
		return wire.ServiceRegistration{}, err
	}

	facts.Phase = sdk.PhaseChange
	facts.Scope = sdk.Scope(o.scope)
	facts.DataDir = o.dirs.Data

	c, done, err := BundledPlugins(o.dirs.Data, version, stderr)
	if err != nil {
		return wire.ServiceRegistration{}, err
	}
	defer done()

	h := &localhost.Host{HostFacts: facts}
	record, err := ReadRecord(ctx, h, o.dirs.Data)
	if err != nil {
		return wire.ServiceRegistration{}, err
	}
	if o.manager == "auto" {
		o.manager = ""
	}

	switches := o.checkOnly && o.manager != "" // agentd enroll switches the service manager after this registration
	if record != nil && record.InstallScope == o.scope && !switches {
		o.manager = record.Manager
	}

	managers := plugin.ServiceManagerList{UsableNames: []string{o.manager}}
	if o.manager == "" {
		all, _, err := c.Discover()
		if err != nil {
			return wire.ServiceRegistration{}, err
		}
		managers = plugin.ListServiceManagers(all, facts.OS, facts.Arch)
	}

	var warnings []string
	l := Launcher{HostFor: func(sdk.Description) sdk.Host { return h }, Notef: func(string, ...any) {}, Launch: LaunchFunc(c),
		Warnf: func(format string, args ...any) {
			warnings = append(warnings, "warning: "+fmt.Sprintf(format, args...))
		},
		// `agentd enroll` runs this program and has no --scope flag: the account determines the scope. The hint
		// therefore suggests using another account.
		NoSystemManagerHint: "run the bundle or agentd enroll as a non-root account, so that the agent does not need a service manager"}

	m, found, err := l.LaunchBest(ctx, managers, o.scope)
	if err != nil {
		return wire.ServiceRegistration{}, err
	}
	defer m.Close()

	h.HostFacts.ServiceManager = m.Description().Name
	s := &Service{Manager: m, Detection: &found, Host: h, Spec: AgentSpec(o.dirs, o.scope, h.HostFacts.User),
		WriteFile: replaceFileIfChanged, FilesState: servicestate.Read(o.dirs.Data)}
	s.Spec.Details = found.Details
	if s.FilesState.DetectionDetails != nil && !switches {
		s.Spec.Details = s.FilesState.DetectionDetails
	}
	if o.checkOnly {
		return wire.ServiceRegistration{Schema: wire.SchemaRegistered, Manager: m.Description().Name}, checkCanCreateFiles(ctx, m, h.HostFacts, s.Spec)
	}

	if err := s.ChooseUniqueName(ctx, h, record); err != nil {
		return wire.ServiceRegistration{}, err
	}

	doc, err := registerAndStart(ctx, s, filepath.Base(c.SearchDirs[0].Path), record)
	doc.Caveats = append(doc.Caveats, warnings...)
	flushErr := SyncFileSystems(ctx, h) // also after a failure, because the service stays registered
	return doc, cmp.Or(err, flushErr)
}

// BundledPlugins returns a catalog of the plugins in this program's directory, for the installation in `data`. Call
// done() after the plugins have ended.
func BundledPlugins(data, version string, stderr io.Writer) (_ *plugin.Catalog, done func(), _ error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, nil, fmt.Errorf("cannot find the plugins: %w", err)
	}
	// If another process still has files in the directory, Remove fails and the directory stays.
	return newCatalog(exe, data, version, hclog.Error, stderr), func() { os.Remove(PluginSocketDir(data)) }, nil
}

// PluginsIn returns a catalog of the plugins in a directory, for the installation in `data`. Their log lines and panics go to log.
func PluginsIn(dir, data, version string, log io.Writer) *plugin.Catalog {
	return newCatalog(filepath.Join(dir, artifact.Plugins), data, version, hclog.Info, log)
}

func newCatalog(program, data, version string, level hclog.Level, log io.Writer) *plugin.Catalog {
	c := plugin.MachineCatalog(program, PluginSocketDir(data))
	c.FleetVersion = version
	c.Log = hclog.New(&hclog.LoggerOptions{Name: "service", Level: level, Output: log})
	c.PluginStderr = plugin.StderrLog{AgentDataDir: data}
	return c
}

// PluginSocketDir returns the directory for the sockets of plugins. Remove it after they have exited.
func PluginSocketDir(data string) string {
	if dir := filepath.Join(data, "plugin"); plugin.FitsSocketBaseLimit(dir) {
		return dir
	}
	return "/tmp/fleet-register-" + strconv.Itoa(os.Geteuid())
}

// registerAndStart registers the service and starts it, unless a person stopped it.
func registerAndStart(ctx context.Context, s *Service, version string, before *wire.ServiceRecord) (wire.ServiceRegistration, error) {
	r, err := s.Register(ctx, version, before)
	doc := wire.ServiceRegistration{Schema: wire.SchemaRegistered, Manager: r.Record.Manager, Unit: r.Record.Unit,
		Caveats: r.Caveats, StopsAtLogout: r.LingerBlocker}
	if err != nil {
		return doc, err
	}

	if r.PreviousStatus.State != sdk.StateRunning { // limits are not worth a restart
		if err := s.addLimitsIfMissing(ctx, &r.Record); err != nil {
			doc.Caveats = append(doc.Caveats, "warning: sessions may get lower resource limits than a login: "+err.Error())
		}
	}

	if doc.LeftStopped, err = stopLatchExists(s.Spec.Latch); err != nil || doc.LeftStopped {
		return doc, err
	}

	switch {
	case r.PreviousStatus.State != sdk.StateRunning:
		s.Start(ctx)
	case r.FilesChanged:
		s.runCapturingOutput(ctx, s.Manager.Restart) // a failure is reported only if the service is not running afterwards
	}

	return doc, s.AwaitRunning(ctx)
}

// stopLatchExists reports whether a person has stopped the agent, that is, whether the latch file exists.
func stopLatchExists(latch string) (bool, error) {
	_, err := os.Lstat(latch)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("cannot check whether a user stopped the agent: %w", err)
	}
	return true, nil
}

// replaceFileIfChanged replaces a file atomically.
func replaceFileIfChanged(_ context.Context, f sdk.File) (changed bool, err error) {
	if f.Owner == "root" && os.Geteuid() != 0 {
		return false, fmt.Errorf("only root can write %s; run this command as root", f.Path)
	}

	if have, err := os.ReadFile(f.Path); err == nil && bytes.Equal(have, f.Content) {
		return false, nil
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("cannot read the service file: %w", err)
	}

	if err := os.MkdirAll(filepath.Dir(f.Path), 0o755); err != nil {
		return false, fmt.Errorf("cannot create the directory for the service file: %w", err)
	}
	if err := durable.WriteFile(f.Path, f.Content, f.Mode); err != nil {
		return false, fmt.Errorf("cannot write the service file: %w", err)
	}

	return true, nil
}
