package host

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/place"
	"fleet.example/fleet/core/system/place/workstation"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/core/workstation/team/directory"
)

// env holds the dependencies that fleet-host's commands share.
type env struct {
	build     Build
	call      *command.Call
	dirs      operator.Dirs
	stateDir  string
	catalog   *plugin.Catalog
	plugins   *plugin.Pool // the running transports and service managers
	refusals  ssh.Refusals
	planes    sync.Map // see linksOf
	artifacts sync.Map // see env.artifact
	resolver  sshconfig.Resolver
	pins      *hostkey.Store
}

// withEnv returns the Run function for a command that needs the person's directories. If the first argument turns out
// to be an unknown host name, the error suggests machines with similar names.
func withEnv(b Build, run func(context.Context, *env, *command.Call) error) func(context.Context, *command.Call) error {
	return func(ctx context.Context, c *command.Call) error {
		e, err := newEnv(b, c)
		if err != nil {
			return err
		}
		defer e.close()
		err = run(ctx, e, c)
		return operator.ExplainHost(c, strings.TrimSpace(c.Arg(0)), err)
	}
}

func newEnv(b Build, c *command.Call) (*env, error) {
	e := &env{build: b, call: c, dirs: operator.DirsOf(c.Getenv), resolver: operator.SSHResolver(c.Getenv)}
	var err error
	if e.stateDir, err = e.dirs.State(); err != nil {
		return nil, err
	}
	e.pins = hostkey.OpenStore(e.stateDir)
	run, err := e.dirs.Runtime()
	if err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("cannot find the fleet executable: %w", err)
	}
	log := hclog.NewNullLogger()
	if operator.GlobalsOf(c).Verbose {
		log = hclog.New(&hclog.LoggerOptions{Name: "plugin", Output: c.Stderr.Lines(), Level: hclog.Info, DisableTime: true})
	}
	e.catalog = plugin.ForPerson(plugin.Environment{Getenv: c.Getenv, Executable: self, StateDir: e.stateDir, RunBase: run})
	e.catalog.Version, e.catalog.Log = b.Version, log
	e.plugins = &plugin.Pool{Catalog: e.catalog}
	return e, nil
}

// close stops the plugins.
func (e *env) close() {
	if err := e.plugins.Close(); err != nil {
		e.notef("cannot stop a plugin: %v", err)
	}
}

// serviceManager returns a service manager plugin. One process serves all machines of a command.
func (e *env) serviceManager(ctx context.Context, name string) (register.Manager, error) {
	s, err := e.plugins.Service(ctx, name)
	if err != nil {
		return nil, err // returning s would produce a non-nil interface that holds a nil pointer
	}
	return s, nil
}

// notef prints a message only if -v is set.
func (e *env) notef(format string, args ...any) {
	if operator.GlobalsOf(e.call).Verbose {
		e.call.Notef(format, args...)
	}
}

// signers returns the keys that are trusted to sign artifacts: the built-in key, and those that the person
// added.
func (e *env) signers() (artifact.Signers, error) {
	s, err := artifact.LoadSigners(e.signersFile())
	if err != nil {
		return nil, err
	}
	if e.build.ArtifactSigner != "" {
		own, err := artifact.ParseSigners([]byte(e.build.ArtifactSigner))
		if err != nil {
			return nil, fmt.Errorf("cannot read the built-in signer: %w", err)
		}
		for _, k := range own {
			s = s.Add(k)
		}
	}
	return s, nil
}

func (e *env) signersFile() string { return filepath.Join(e.stateDir, "artifact-signers") }

// artifact returns the artifact for a platform. A command verifies it once, for all of its machines. Each machine
// compares what it receives with the signed manifest.
func (e *env) artifact(goos, goarch string, signers artifact.Signers) (*artifact.Artifact, error) {
	find := sync.OnceValues(func() (*artifact.Artifact, error) { return artifact.Find(e.artifactDirs(), goos, goarch, signers) })
	first, _ := e.artifacts.LoadOrStore(goos+"/"+goarch, find)
	return first.(func() (*artifact.Artifact, error))()
}

// artifactDirs returns the directories to search for artifacts, in order.
func (e *env) artifactDirs() []string {
	var dirs []string
	if d := e.call.Getenv("FLEET_ARTIFACT_DIR"); d != "" {
		dirs = append(dirs, d)
	}
	if d, err := e.dirs.Data(); err == nil {
		dirs = append(dirs, filepath.Join(d, "artifacts"))
	}
	if self, err := os.Executable(); err == nil {
		for _, place := range workstation.ProgramDirs(self) {
			dirs = append(dirs, filepath.Join(place, "artifacts"))
		}
	}
	return dirs
}

// ownCommand identifies the command of this process in env.refusals. The mux serves other commands.
const ownCommand = "own"

// connector returns a Connector for machines whose host keys are pinned. To let a person confirm
// new host keys, the caller sets Connector.Ask.
func (e *env) connector() ssh.Connector {
	return ssh.Connector{Resolver: e.resolver, Pins: e.pins, Transport: e.transport, Refusals: e.refusals.Of(ownCommand),
		Output: e.call.Stderr.Lines(), Notef: e.notef}
}

// installer returns the environment for an install. For commands that change nothing, p and client
// can be nil.
func (e *env) installer(p *operator.Plane, client *planeclient.Client) (*install.Env, error) {
	signers, err := e.signers()
	if err != nil {
		return nil, err
	}
	plugins, _, err := e.catalog.Discover()
	if err != nil {
		return nil, err
	}
	in := &install.Env{Connector: e.connector(),
		Managers: func(goos, goarch string) plugin.Managers { return plugin.ServiceManagers(plugins, goos, goarch) },
		Launch:   e.serviceManager,
		Artifact: func(goos, goarch string) (*artifact.Artifact, error) {
			return e.artifact(goos, goarch, signers)
		},
		Signers: signers, Open: e.openAgent,
		Report: func(wire.Step) {}, Notice: func(string, ...any) {}, Sent: func(int64, int64) {}}
	if p != nil {
		in.Links, in.PlaneURL, in.RootsPEM = p, p.URL(), p.RootsPEM()
		if client != nil {
			in.Plane, in.Whoami = touching{client, e, p}, client.Whoami
		}
		in.PersonKey = p.PublicKey()
		if p.Team() != nil {
			in.Team = new(directory.ForMachines(p.Team()))
		}
	}
	return in, nil
}

// openAgent connects to the agent on a machine.
func (e *env) openAgent(ctx context.Context, c *ssh.Conn, d place.Dirs) (install.Agent, error) {
	a := ssh.NewAgentSocket(c, d, "", e.notef)
	t, err := a.Mint(ctx, "")
	if err != nil {
		return nil, err
	}
	return install.AgentOf(agentclient.New(dialerOf{a, t})), nil
}

// dialerOf connects to an agent, and gets a new token if the old one is refused.
type dialerOf struct {
	*ssh.AgentSocket
	token secret.Text
}

func (d dialerOf) Token(ctx context.Context, renew bool) (secret.Text, error) {
	if renew {
		return d.Mint(ctx, "")
	}
	return d.token, nil
}

// plane returns the selected plane and an authenticated client for it.
func (e *env) plane() (*operator.Plane, *planeclient.Client, error) { return operator.Connect(e.call) }
