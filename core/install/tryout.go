package install

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"net"
	"path"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/wire"
	"fleet.example/fleet/plugins/sdk"
)

// Tryout is a temporary installation for testing a service-manager plugin. Its
// directories and its unit have a unique name, and its agentd has no credential and
// contacts nobody. Clean removes everything.
type Tryout struct {
	r    *run
	name string // has the form fleet-try-HEX
	spec sdk.Spec

	written []sdk.File
	dirs    []string // directories that Write had to create, deepest first
}

// Tryout connects to a machine. As in an install, a person must confirm a new host key. Nothing is created on
// the machine until Prepare is called.
func (e *Env) Tryout(ctx context.Context, o Options) (*Tryout, error) {
	var nonce [4]byte
	rand.Read(nonce[:])
	t := &Tryout{name: "fleet-try-" + hex.EncodeToString(nonce[:])}
	t.r = &run{Env: e, o: o, doc: &wire.Install{Steps: []wire.Step{}}}
	for _, s := range []struct {
		name string
		do   func(context.Context) (bool, string, error)
	}{
		{"connect", t.r.connect}, {"host-key", t.r.hostKey}, {"platform", t.platform},
	} {
		if err := t.r.step(ctx, s.name, s.do); err != nil {
			t.r.close()
			return nil, err
		}
	}
	return t, nil
}

// Close ends the connection.
func (t *Tryout) Close() { t.r.close() }

// Host returns the remote host on which the plugin is tested.
func (t *Tryout) Host() *ssh.Remote { return t.r.remote }

func (t *Tryout) platform(ctx context.Context) (bool, string, error) {
	r := t.r
	var err error
	if r.facts, err = r.conn.Facts(ctx); err != nil {
		return false, "", err
	}
	if err := r.facts.Supported(); err != nil {
		return false, "", err
	}
	if r.scope = r.o.Scope; r.scope == "" {
		if r.scope = place.User; r.facts.UID == 0 {
			r.scope = place.System
		}
	}
	if err := r.askSudo(ctx); err != nil {
		return false, "", err
	}
	places, err := placesOf(ctx, r.conn, r.facts, "")
	if err != nil {
		return false, "", err
	}
	r.remote = ssh.NewRemote(r.conn, r.facts)
	r.remote.Phase, r.remote.Scope, r.remote.DataDir = sdk.PhaseChange, sdk.Scope(r.scope), places.dirs[r.scope].Data
	r.remote.Notice = func(m string) { r.Notice("%s", m) }
	r.dirs = t.places()
	return false, fmt.Sprintf("%s, %s scope", r.facts, r.scope), nil
}

// places returns the directories of a tryout. Their names are short, because the length of a
// socket's path is limited.
func (t *Tryout) places() place.Dirs {
	f := t.r.facts
	if t.r.scope == place.System {
		return place.Dirs{Data: "/var/lib/" + t.name, Runtime: "/run/" + t.name}
	}
	d := place.Dirs{Data: path.Join(f.Home, "."+t.name), Runtime: "/tmp/" + t.name}
	if f.RunUser {
		d.Runtime = "/run/user/" + strconv.Itoa(f.UID) + "/" + t.name
	}
	return d
}

// Prepare creates the directories, uploads agentd, and returns the service to test.
func (t *Tryout) Prepare(ctx context.Context) (sdk.Spec, error) {
	r := t.r
	if err := checkPlatform(r.facts, r.scope); err != nil {
		return sdk.Spec{}, err
	}
	var err error
	if r.art, err = r.Artifact(r.facts.GOOS, r.facts.GOARCH); err != nil {
		return sdk.Spec{}, err
	}
	if err := r.makeDataDir(ctx); err != nil {
		return sdk.Spec{}, err
	}
	if r.scope == place.User {
		if _, err := r.conn.RunOK(ctx, ssh.Script{Args: []string{r.dirs.Runtime}, Body: `umask 077; mkdir "$1"`}); err != nil {
			return sdk.Spec{}, err
		}
	}
	err = r.step(ctx, "upload", func(ctx context.Context) (bool, string, error) {
		how, err := r.send(ctx)
		if err != nil {
			return false, "", err
		}
		if err := r.unpack(ctx); err != nil {
			return false, "", err
		}
		return false, how, setCurrent(ctx, r.remote, r.dirs.Data, r.art.ID)
	})
	if err != nil {
		return sdk.Spec{}, err
	}
	t.spec = register.Spec(r.dirs, r.scope, r.facts.User)
	t.spec.Name = t.name
	return t.spec, register.MakeLogDir(ctx, r.remote, t.spec)
}

// Write installs the plugin's service files on the machine, and records them so that Clean can remove them.
func (t *Tryout) Write(ctx context.Context, files []sdk.File) error {
	for _, f := range files {
		root := f.Owner == "root" && t.r.facts.UID != 0
		b, err := t.r.conn.RunOK(ctx, ssh.Script{Args: []string{f.Path},
			Body: `d=$(dirname "$1"); until [ -d "$d" ]; do printf '%s\n' "$d"; d=$(dirname "$d"); done`})
		if err != nil {
			return err
		}
		for d := range strings.Lines(string(b)) {
			t.dirs = append(t.dirs, strings.TrimSuffix(d, "\n"))
		}
		t.written = append(t.written, f)
		if _, err := t.r.remote.WriteFile(ctx, f.Path, f.Content, f.Mode, root); err != nil {
			return err
		}
	}
	return nil
}

// Remove removes the files that the plugin rendered.
func (t *Tryout) Remove(ctx context.Context, files []sdk.File) error {
	for _, f := range files {
		if err := t.r.remote.Remove(ctx, f.Owner == "root" && t.r.facts.UID != 0, f.Path); err != nil {
			return err
		}
	}
	return nil
}

// SetLatch creates or removes the latch, the file that keeps the agent stopped.
func (t *Tryout) SetLatch(ctx context.Context, on bool) error {
	body := `rm -f "$1"`
	if on {
		body = `umask 077; : > "$1"`
	}
	_, err := t.r.conn.RunOK(ctx, ssh.Script{Args: []string{t.spec.Latch}, Body: body})
	return err
}

// Clean removes everything that the tryout created. If any of the tryout's processes are still running, Clean
// kills them and returns an error, because the plugin should have stopped them.
func (t *Tryout) Clean(ctx context.Context) error {
	// The timeout allows for a service that is still shutting down.
	ctx, cancel := context.WithTimeout(ctx, 45*time.Second)
	defer cancel()
	if err := t.Remove(ctx, t.written); err != nil {
		return err
	}
	// Pass the name on standard input. The script searches the process list for this name, and would match
	// itself if the name were an argument.
	out, err := t.r.remote.RunOK(ctx, t.r.scope == place.System, ssh.Script{
		Args:  append([]string{t.r.dirs.Data, t.r.dirs.Runtime}, t.dirs...),
		Input: []byte(t.name + "\n"),
		Body: `
read -r name
case $1:$2 in /*"$name":/*"$name") ;; *) echo "refusing to remove $1 and $2" >&2; exit 1;; esac
of() { ps -A -o pid= -o args= | while read -r pid args; do case $args in */*"$name"/*) printf '%s %s\n' "$pid" "$args";; esac; done; }
n=0
while left=$(of); [ -n "$left" ] && [ "$n" -lt 5 ]; do n=$((n + 1)); sleep 1; done
if [ -n "$left" ]; then
  printf '%s\n' "$left" | while read -r pid args; do kill -KILL "$pid"; printf '%s\n' "$args"; done
  sleep 1
fi
rm -rf -- "$1" "$2" || exit 1
shift 2
for d; do rmdir -- "$d" 2>/dev/null; done
true`})
	switch {
	case err != nil:
		return fmt.Errorf("cannot remove %s on the machine: %w", t.r.dirs.Data, err)
	case len(out) > 0:
		return fmt.Errorf("these processes were still running and had to be killed: %s", strings.ReplaceAll(strings.TrimSpace(string(out)), "\n", "; "))
	}
	return nil
}

// Reach tests a transport plugin. It opens two SSH connections to the machine through dial(), and sends data
// over both at the same time.
func (t *Tryout) Reach(ctx context.Context, dial func(ctx context.Context, target sdk.Target) (net.Conn, error)) error {
	over := t.r.Connector
	over.Transport = func(context.Context, string, sdk.TransportHost) (ssh.Transport, error) { return tried(dial), nil }
	var conns [2]*ssh.Conn
	for i := range conns {
		c, err := over.Connect(ctx, t.r.o.Host, t.r.o.SSH, nil)
		if err != nil {
			return err
		}
		defer c.Close()
		if !c.Pinned {
			return fault.New(fault.HostKey, "host_key_changed", "the transport connected to a host with a different host key: %s", keyDoc(c.SeenKey()).Fingerprint)
		}
		conns[i] = c
	}
	var both errgroup.Group
	for i, c := range conns {
		both.Go(func() error {
			word := fmt.Sprintf("%s-%d", t.name, i)
			b, err := c.RunOK(ctx, ssh.Script{Input: []byte(word), Body: `cat`})
			if err == nil && string(b) != word {
				err = fmt.Errorf("the connection returned %q instead of %q", b, word)
			}
			return err
		})
	}
	return both.Wait()
}

// tried adapts a dial function to the Transport interface. Its Close does nothing,
// because the caller of Reach closes the transport.
type tried func(ctx context.Context, target sdk.Target) (net.Conn, error)

func (d tried) Dial(ctx context.Context, target sdk.Target) (net.Conn, bool, error) {
	conn, err := d(ctx, target)
	return conn, true, err
}

func (tried) Dir() string  { return "" }
func (tried) Close() error { return nil }
