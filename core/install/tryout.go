package install

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/plugins/sdk"
)

// PluginTryout is a temporary installation for testing a service-manager plugin. Its
// directories and its unit have a unique name, and its agentd has no credential and
// contacts nobody. Clean removes everything.
type PluginTryout struct {
	env    *Env
	runner *steps.StepRunner
	conn   *ownedSSH
	inst   *steps.Installation

	uniqueName  string // has the form fleet-try-HEX
	serviceSpec sdk.Spec

	scopeGiven bool // the person has chosen the scope

	writtenFiles []sdk.File
	createdDirs  []string // directories that WriteServiceFiles had to create
}

// NewPluginTryout connects to a machine. As in an install, a person must confirm a new host key. Nothing is created on
// the machine until UploadAgent is called.
func (e *Env) NewPluginTryout(ctx context.Context, o Options) (*PluginTryout, error) {
	var nonce [4]byte
	rand.Read(nonce[:])
	t := &PluginTryout{
		env:        e,
		runner:     e.NewStepRunner(o.Host),
		conn:       e.newOwnedSSH(o.Host, o.SSHFlags),
		uniqueName: "fleet-try-" + hex.EncodeToString(nonce[:]),
	}

	t.scopeGiven = o.Scope != ""
	contact := firstContact{t.conn, o.HostKeyConfirmation, t.runner.Result}
	err := t.runner.RunSteps(ctx, []steps.NamedStep{
		{Name: "connect", Do: contact.connect},
		{Name: "host-key", Do: contact.confirmHostKey},
		{Name: "platform", Do: func(ctx context.Context) (bool, string, error) { return t.preparePlatform(ctx, o.Scope) }},
	})
	if err != nil {
		t.Close()
		return nil, err
	}

	return t, nil
}

// Close ends the connection.
func (t *PluginTryout) Close() { t.conn.close() }

// Host returns the remote host on which the plugin is tested.
func (t *PluginTryout) Host() *hostshell.PluginHost { return t.inst.RemoteShell }

func (t *PluginTryout) preparePlatform(ctx context.Context, scope string) (bool, string, error) {
	facts, err := t.conn.CollectFacts(ctx)
	if err != nil {
		return false, "", err
	}

	if err := facts.CheckSupported(); err != nil {
		return false, "", err
	}

	scope = cmp.Or(scope, steps.DefaultScope(facts))
	if err := steps.DetectSudoIfNeeded(ctx, t.conn, facts, scope); err != nil {
		return false, "", err
	}

	return false, facts.String(), t.useScope(ctx, facts, scope)
}

func (t *PluginTryout) useScope(ctx context.Context, facts *hostshell.Facts, scope string) error {
	sites, err := findInstallLocations(ctx, t.conn.Conn, facts, "")
	if err != nil {
		return err
	}
	t.inst = t.env.NewInstallation(t.conn, facts, scope, t.dirsFor(facts, scope))
	t.inst.RemoteShell.DataDir = sites.DirsByScope[scope].Data // a plugin sees the data directory of a real installation
	return nil
}

// ChooseScopeFor runs the step "scope". If the person has chosen no scope, and the plugin offers the account only system
// scope, the test uses that. Call Host again afterwards.
func (t *PluginTryout) ChooseScopeFor(ctx context.Context, m osservice.ManagerPlugin) error {
	offers := func(ctx context.Context, scope sdk.Scope) bool {
		h := t.inst.RemoteShell.ForPlugin(m.Description())
		h.Phase = sdk.PhaseExamine
		found, err := m.Detect(ctx, h) // the conformance checks report an error
		return err == nil && slices.Contains(found.Scopes, scope)
	}

	return t.runner.RunStep(ctx, "scope", func(ctx context.Context) (bool, string, error) {
		if t.inst.Scope == agentpath.ScopeSystem || offers(ctx, sdk.ScopeUser) {
			return false, t.inst.Scope, nil
		}
		// Until sudo was tried, the plugin is told that the account has no privilege.
		if err := steps.DetectSudoIfNeeded(ctx, t.conn, t.inst.Facts, agentpath.ScopeSystem); err != nil {
			return false, "", err
		}
		if t.scopeGiven || !offers(ctx, sdk.ScopeSystem) {
			return false, t.inst.Scope, nil
		}
		return false, agentpath.ScopeSystem, t.useScope(ctx, t.inst.Facts, agentpath.ScopeSystem)
	})
}

// dirsFor returns the directories of a tryout. Their names are short, because the length of a
// socket's path is limited.
func (t *PluginTryout) dirsFor(f *hostshell.Facts, scope string) agentpath.Dirs {
	if scope == agentpath.ScopeSystem && f.GOOS == "darwin" { // a Mac has no /run
		return agentpath.Dirs{Data: "/var/lib/" + t.uniqueName, Runtime: "/var/lib/" + t.uniqueName + "/" + t.uniqueName}
	}
	if scope == agentpath.ScopeSystem {
		return agentpath.Dirs{Data: "/var/lib/" + t.uniqueName, Runtime: "/run/" + t.uniqueName}
	}
	d := agentpath.Dirs{Data: path.Join(f.Home, "."+t.uniqueName), Runtime: "/tmp/" + t.uniqueName}
	if f.HasRunUserDir {
		d.Runtime = "/run/user/" + strconv.Itoa(f.UID) + "/" + t.uniqueName
	}
	return d
}

// UploadAgent creates the directories, uploads agentd, and returns the service to test.
func (t *PluginTryout) UploadAgent(ctx context.Context) (sdk.Spec, error) {
	inst := t.inst
	if err := checkPlatform(inst.Facts, inst.Scope); err != nil {
		return sdk.Spec{}, err
	}

	art, err := t.env.ArtifactComposer.StockArtifact(inst.Facts.GOOS, inst.Facts.GOARCH)
	if err != nil {
		return sdk.Spec{}, err
	}

	if err := inst.MakeDataDir(ctx); err != nil {
		return sdk.Spec{}, err
	}

	if inst.Scope == agentpath.ScopeUser {
		if _, err := t.conn.RunForOutput(ctx, hostshell.Script{Args: []string{inst.Dirs.Runtime}, Body: `umask 077; mkdir "$1"`}); err != nil {
			return sdk.Spec{}, err
		}
	}

	err = t.runner.RunStep(ctx, "upload", func(ctx context.Context) (bool, string, error) {
		how, err := inst.SendArchive(ctx, art)
		if err != nil {
			return false, "", err
		}
		if err := inst.UnpackAndVerify(ctx, art); err != nil {
			return false, "", err
		}
		return false, how, inst.SetCurrentVersion(ctx, art.ID)
	})
	if err != nil {
		return sdk.Spec{}, err
	}

	t.serviceSpec = osservice.AgentSpec(inst.Dirs, inst.Scope, inst.Facts.User)
	t.serviceSpec.Name = t.uniqueName
	return t.serviceSpec, osservice.MakeLogDir(ctx, inst.RemoteShell, t.serviceSpec)
}

// WriteServiceFiles installs the plugin's service files on the machine, and records them so that Clean can remove them.
func (t *PluginTryout) WriteServiceFiles(ctx context.Context, files []sdk.File) error {
	for _, f := range files {
		root := f.Owner == "root" && t.inst.Facts.UID != 0
		b, err := t.conn.RunForOutput(ctx, hostshell.Script{Args: []string{f.Path},
			Body: `d=$(dirname "$1"); until [ -d "$d" ]; do printf '%s\n' "$d"; d=$(dirname "$d"); done`})
		if err != nil {
			return err
		}

		for d := range strings.Lines(string(b)) {
			t.createdDirs = append(t.createdDirs, strings.TrimSuffix(d, "\n"))
		}

		t.writtenFiles = append(t.writtenFiles, f)
		if _, err := t.inst.RemoteShell.WriteFile(ctx, f.Path, f.Content, f.Mode, root); err != nil {
			return err
		}
	}

	return nil
}

// RemoveServiceFiles removes the files that the plugin rendered.
func (t *PluginTryout) RemoveServiceFiles(ctx context.Context, files []sdk.File) error {
	for _, f := range files {
		if err := t.inst.RemoteShell.Remove(ctx, f.Owner == "root" && t.inst.Facts.UID != 0, f.Path); err != nil {
			return err
		}
	}
	return nil
}

// SetStopLatch creates or removes the latch, the file that keeps the agent stopped.
func (t *PluginTryout) SetStopLatch(ctx context.Context, on bool) error {
	body := `rm -f "$1"`
	if on {
		body = `umask 077; : > "$1"`
	}
	_, err := t.conn.RunForOutput(ctx, hostshell.Script{Args: []string{t.serviceSpec.Latch}, Body: body})
	return err
}

// Clean removes everything that the tryout created. If any of the tryout's processes are still running, Clean
// kills them and returns an error, because the plugin should have stopped them. It also returns an error for
// each directory that the plugin has left, and removes those that have the tryout's name.
func (t *PluginTryout) Clean(ctx context.Context) error {
	// The timeout allows for a service that is still shutting down.
	ctx, cancel := context.WithTimeout(ctx, 45*time.Second)
	defer cancel()

	if err := t.RemoveServiceFiles(ctx, t.writtenFiles); err != nil {
		return err
	}

	slices.Sort(t.createdDirs)
	slices.Reverse(t.createdDirs) // a directory comes before its parent

	// Pass the name and the paths on standard input. The script searches the process list for this name, and would match
	// itself if the name were in an argument.
	lines := append([]string{t.uniqueName, t.inst.Dirs.Data, t.inst.Dirs.Runtime, t.inst.Facts.Home}, t.createdDirs...)
	out, err := t.inst.RemoteShell.RunForOutput(ctx, t.inst.Scope == agentpath.ScopeSystem, hostshell.Script{
		InlineStdin: []byte(strings.Join(lines, "\n") + "\n"),
		Body: rmtree.RemoveTreeShellFunc + `
read -r name
set --
while IFS= read -r d; do set -- "$@" "$d"; done
case $1:$2 in /*"$name":/*"$name") ;; *) echo "refusing to remove $1 and $2" >&2; exit 1;; esac
of() { ps -A -o pid= -o args= | while read -r pid args; do case $args in */*"$name"/*) printf '%s %s\n' "$pid" "$args";; esac; done; }
n=0
while left=$(of); [ -n "$left" ] && [ "$n" -lt 5 ]; do n=$((n + 1)); sleep 1; done
if [ -n "$left" ]; then
  printf '%s\n' "$left" | while read -r pid args; do kill -KILL "$pid"; printf 'this process was still running and had to be killed: %s\n' "$args"; done
  sleep 1
fi
remove_tree "$1" "$2" || exit 1
home=$3
shift 3
for d; do rmdir -- "$d" 2>/dev/null; done
find /etc/ /var/ /opt/ /srv/ /usr/local/ "$home/" -maxdepth 3 -xdev -type d -name "*$name*" -prune 2>/dev/null | while IFS= read -r d; do
  [ ! -d "$d" ] || printf 'this directory was left and had to be removed: %s\n' "$d"
  remove_tree "$d"
done
for d; do rmdir -- "$d" 2>/dev/null || [ ! -d "$d" ] || printf 'this directory is not empty and stays: %s\n' "$d"; done
true`})

	switch {
	case err != nil:
		return fmt.Errorf("cannot remove %s on the machine: %w", t.inst.Dirs.Data, err)
	case len(out) > 0:
		return errors.New(strings.ReplaceAll(strings.TrimSpace(string(out)), "\n", "; "))
	}

	return nil
}

// TestTransport tests a transport plugin. It opens two SSH connections to the machine through dial(), and sends data
// over both at the same time.
func (t *PluginTryout) TestTransport(ctx context.Context, dial func(ctx context.Context, target sdk.Target) (net.Conn, error)) error {
	over := t.env.Connector
	over.StartTransport = func(context.Context, string, sdk.TransportHost) (ssh.Transport, error) {
		return dialTransport(dial), nil
	}
	var conns [2]*ssh.Conn
	for i := range conns {
		c, err := over.Connect(ctx, t.conn.host, t.conn.flags, nil)
		if err != nil {
			return err
		}
		defer c.Close()
		if !c.WasPinned {
			return fault.New(fault.HostKey, "host_key_changed",
				"the transport connected to a host with a different host key: %s", hostKeyToWire(c.SeenHostKey()).Fingerprint)
		}
		conns[i] = c
	}

	var both errgroup.Group
	for i, c := range conns {
		both.Go(func() error {
			word := fmt.Sprintf("%s-%d", t.uniqueName, i)
			b, err := c.RunForOutput(ctx, hostshell.Script{InlineStdin: []byte(word), Body: `cat`})
			if err == nil && string(b) != word {
				err = fmt.Errorf("the connection returned %q instead of %q", b, word)
			}
			return err
		})
	}

	return both.Wait()
}

// dialTransport adapts a dial function to the Transport interface. Its Close does nothing,
// because the caller of TestTransport closes the transport.
type dialTransport func(ctx context.Context, target sdk.Target) (net.Conn, error)

func (d dialTransport) Dial(ctx context.Context, target sdk.Target) (net.Conn, bool, error) {
	conn, err := d(ctx, target)
	return conn, true, err
}

func (dialTransport) SocketDir() string { return "" }
func (dialTransport) Close() error      { return nil }
