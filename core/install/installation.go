package install

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/lock"
	"fleet.example/fleet/core/install/register"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/system/place"
	"fleet.example/fleet/core/workstation/operator"
	"fleet.example/fleet/plugins/sdk"
)

// installation is one data directory on a machine, with its versions, its service and its agent. Its methods read
// and change these. It does not know which operation calls them.
type installation struct {
	env    *Env
	conn   connection
	facts  *ssh.Facts
	remote *ssh.Remote // runs scripts over conn, also as root, and serves the plugins
	scope  string
	dirs   place.Dirs

	id     secret.Text         // the installation ID
	found  found               // the state when the installation was read
	record *wire.ServiceRecord // the service record on the machine, or nil

	manager  register.Manager // nil until a plugin is needed
	detected *sdk.Detection   // the result of manager.Detect; nil until Detect has run

	machine       string // the machine ID; "" until the plane or the agent has named it
	planeURL      string // for hints
	newCredential bool   // a credential has just been written, so agentd may not have read it yet
}

// newInstallation describes the installation in dirs. It reads nothing, and the directories need not exist.
func (e *Env) newInstallation(conn connection, facts *ssh.Facts, scope string, dirs place.Dirs) *installation {
	remote := ssh.NewRemote(conn, facts)
	remote.Phase = sdk.PhaseChange
	remote.Scope = sdk.Scope(scope)
	remote.DataDir = dirs.Data
	remote.Notice = func(m string) { e.Notice("%s", m) }
	return &installation{env: e, conn: conn, facts: facts, remote: remote, scope: scope, dirs: dirs, planeURL: e.PlaneURL}
}

// waitForLock takes the lock, and waits for another install to finish if necessary. The following steps then see
// that install's changes.
func (inst *installation) waitForLock(ctx context.Context) error {
	try := func() error { return inst.conn.tryLock(ctx, inst.dirs.Data) }
	waiting := func() { inst.env.Notice("connect: waiting for another install for this account on the machine") }
	return lock.Wait(ctx, try, waiting)
}

// read reads the service record and the state of the installation.
func (inst *installation) read(ctx context.Context) error {
	record, err := inst.readRecord(ctx)
	if err != nil {
		return err
	}
	inst.useRecord(record)
	return inst.readState(ctx)
}

// lockAndRead prepares the installation for a change.
func (inst *installation) lockAndRead(ctx context.Context) error {
	if err := inst.waitForLock(ctx); err != nil {
		return err
	}
	return inst.read(ctx)
}

// found describes the state of an existing installation.
type found struct {
	credential bool
	exposed    bool // other accounts can access the credential file, so agentd refuses to use it
	latched    bool
	current    string // content hash of the current version, or ""
	previous   string // content hash of the previous version, or ""
	held       string // content hash of a version that automatic updates must skip, `unreadable`, or ""
}

// unreadable is the value of found.held if place.HeldFile exists but does not contain a valid version.
// Automatic updates then skip every version.
const unreadable = "unreadable"

// installationScript prints the installation ID and the state of the installation. If there is no ID, it
// creates one: it writes and syncs a temporary file with mode 0600, and hard-links the file to its final
// name. Unlike a rename, this cannot replace an existing ID.
const installationScript = `
umask 077
f=$1/installation
if [ ! -s "$f" ]; then
  t=$1/.installation.fleet-tmp-$$
  trap 'rm -f "$t"' EXIT
  cat > "$t" && { sync "$t" 2>/dev/null || sync; } || exit 1
  [ -e "$f" ] && rm -f "$f"
  ln "$t" "$f" 2>/dev/null
  sync "$1" 2>/dev/null || sync
fi
cat "$f" || exit 1
[ -s "$1/credential" ] || [ -s "$1/credential.next" ] && echo credential
[ -f "$1/credential" ] && case $(ls -lLn "$1/credential") in -???------*) ;; -*) echo exposed;; esac
[ -e "$1/latch" ] && echo latched
[ -L "$1/current" ] && printf 'current %s\n' "$(readlink "$1/current")"
[ -L "$1/previous" ] && printf 'previous %s\n' "$(readlink "$1/previous")"
[ -e "$1/held" ] && { h=$(cat "$1/held") && [ ${#h} = 64 ] || h=` + unreadable + `; printf 'held %s\n' "$h"; }
true`

// readState reads the installation ID and the state of the installation, and creates the ID
// if there is none.
func (inst *installation) readState(ctx context.Context) error {
	var id [16]byte
	rand.Read(id[:])
	out, err := inst.remote.RunOK(ctx, false, ssh.Script{Args: []string{inst.dirs.Data}, Input: []byte(hex.EncodeToString(id[:]) + "\n"), Body: installationScript})
	if err != nil {
		return fmt.Errorf("cannot write the installation ID on the machine: %w", err)
	}
	words := strings.Fields(string(out))
	if len(words) == 0 {
		return errors.New("cannot read the installation ID on the machine")
	}
	if raw, err := hex.DecodeString(words[0]); err != nil || len(raw) != 16 {
		return fault.New(fault.Refused, "installation_torn", "%s/installation on the machine is not a valid installation ID", inst.dirs.Data).
			WithHint("delete the machine with fleet delete, remove the file, and install again")
	}
	inst.id = secret.Of(words[0])
	inst.found = parseFound(words)
	return nil
}

// parseFound reads the output of installationScript, split into words.
func parseFound(words []string) (f found) {
	for i, w := range words[1:] {
		switch {
		case w == "credential":
			f.credential = true
		case w == "exposed":
			f.exposed = true
		case w == "latched":
			f.latched = true
		case w == "current" && i+2 < len(words):
			f.current = path.Base(words[i+2])
		case w == "previous" && i+2 < len(words):
			f.previous = path.Base(words[i+2])
		case w == "held" && i+2 < len(words):
			f.held = words[i+2]
		}
	}
	return f
}

// makeDataDir creates the data directory with mode 0700 for the account.
func (inst *installation) makeDataDir(ctx context.Context) error {
	s := ssh.Script{Args: []string{inst.dirs.Data, fmt.Sprint(inst.facts.UID)}, Body: `
set -e
umask 077
[ -L "$1" ] && { echo "$1 is a symbolic link" >&2; exit 1; }
[ -d "$1" ] || mkdir -p "$1"
chmod 700 "$1"`}
	if inst.scope == place.System {
		s.Body = strings.Replace(s.Body, `[ -d "$1" ] ||`, `p=$(dirname "$1"); [ -d "$p" ] || (umask 022; mkdir -p "$p")
chmod go+x "$p"
[ -d "$1" ] ||`, 1) + "\nchown \"$2\" \"$1\""
	}
	if _, err := inst.remote.RunOK(ctx, inst.scope == place.System, s); err != nil {
		return fmt.Errorf("cannot create %s on the machine: %w", inst.dirs.Data, err)
	}
	return nil
}

// askSudo checks whether sudo works, but only if the scope requires root.
func askSudo(ctx context.Context, conn connection, facts *ssh.Facts, scope string) (err error) {
	if scope == place.System && facts.UID != 0 {
		facts.Sudo, err = conn.Sudo(ctx)
	}
	return err
}

// newLink returns a link to this installation. `version` is the content hash of the installed version.
func (inst *installation) newLink(row wire.Machine, version string) operator.Link {
	dest := inst.conn.destination()
	return operator.Link{Machine: row.ID, Name: row.Name, Host: dest.host, SSHArgs: dest.flags.Args(), Account: inst.facts.User,
		DataDir: inst.dirs.Data, Runtime: inst.dirs.Runtime, Scope: inst.scope, Manager: inst.managerName(), Artifact: version,
		Last: "ok", At: wire.TimeTextOf(time.Now())}
}

// installCommand returns the `fleet install` command line for this host, for use in hints.
func (inst *installation) installCommand() string { return inst.conn.destination().command("install") }

func (inst *installation) uninstallCommand(scope string) string {
	return inst.conn.destination().command("uninstall", "--scope", scope)
}

// agentdCommand returns the command line that runs the installed agentd with the given subcommand.
func (inst *installation) agentdCommand(name string) string {
	return ssh.CommandLine([]string{path.Join(inst.dirs.Data, place.CurrentLink, artifact.Agent), name})
}
