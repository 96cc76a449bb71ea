package install

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"reflect"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/place"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/ssh"
)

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

// The free space and inodes that an install needs. They cover the archive, two unpacked copies and a safety
// margin.
const (
	minFreeKiB    = 96 << 10
	minFreeInodes = 100
)

// checkPlatform returns an error if the host does not meet the requirements for an install.
func checkPlatform(f *ssh.Facts, scope string) error {
	if err := f.Supported(); err != nil {
		return err
	}
	refuse := func(code, hint, format string, args ...any) error {
		return fault.New(fault.Refused, code, format, args...).WithHint("%s", hint)
	}
	for _, t := range []string{"tar", "gzip"} {
		if !f.Tools[t] {
			return refuse("missing_tool", "install "+t+" on the machine", "the machine has no %s", t)
		}
	}
	if !f.Tools["sha256sum"] && !f.Tools["shasum"] && !f.Tools["openssl"] {
		return refuse("missing_tool", "install coreutils or openssl on the machine", "the machine has neither sha256sum, shasum nor openssl")
	}
	if scope == place.System {
		if f.UID != 0 && !f.Sudo {
			return refuse("no_root", "use --scope user, or allow the account to use sudo without a password", "--scope system requires root, but %s is not root on the machine", f.User)
		}
		return checkSystemDisk(f)
	}
	what, where := "the home directory "+f.Home, f.Home
	if f.Base != "" && f.Base != f.Home {
		what, where = f.Base, f.Base
	}
	switch {
	case f.NoHome && !path.IsAbs(f.XDGDataHome):
		return refuse("no_home", "create the home directory for the account, or use --scope system", "the home directory %s does not exist", f.Home)
	case f.ReadOnly && f.Foreign && strings.HasPrefix(where, f.Home+"/"):
		return refuse("home_read_only", "use --scope system, or run on the machine: "+ssh.CommandLine([]string{"sudo", "chown", f.User, where}), "%s belongs to another account", where)
	case f.ReadOnly:
		return refuse("home_read_only", "make "+where+" writable for the account, or use --scope system", "%s is read-only", what)
	case f.NoExec:
		return refuse("home_noexec", "use --scope system, or set XDG_DATA_HOME on the machine to a directory in which programs can run", "programs cannot run in %s (noexec)", what)
	}
	return nil
}

// checkSpace returns an error if an artifact does not fit on the host.
func checkSpace(f *ssh.Facts) error {
	switch {
	case f.FreeKiB >= 0 && f.FreeKiB < minFreeKiB:
		return fault.New(fault.Refused, "no_space", "%s has %d MiB free, but an install needs %d MiB", f.Base, f.FreeKiB>>10, minFreeKiB>>10).
			WithHint("free some space there")
	case f.Inodes >= 0 && f.Inodes < minFreeInodes:
		return fault.New(fault.Refused, "no_inodes", "%s has space for %d more files, but an install needs %d", f.Base, f.Inodes, minFreeInodes).
			WithHint("remove some files there")
	}
	return nil
}

func (r *run) platform(ctx context.Context) (bool, string, error) {
	var err error
	if r.facts, err = r.conn.Facts(ctx); err != nil {
		return false, "", err
	}
	places, err := r.places(ctx)
	if err != nil {
		return false, "", err
	}
	all, err := listInstalled(ctx, r.conn, places.dirs)
	if err != nil {
		return false, "", err
	}
	r.scope = r.o.Scope
	if r.scope == "" {
		if r.scope, err = choose(preferAdmitted(all), operator.Link{}); err != nil {
			return false, "", err
		}
	}
	if r.scope == "" {
		// Default to the user scope, except for root: a user service needs a login session, which root usually does
		// not have.
		if r.scope = place.User; r.facts.UID == 0 {
			r.scope = place.System
		}
	}
	if err := r.askSudo(ctx); err != nil {
		return false, "", err
	}
	if r.scope == place.System {
		if err := measureSystemDisk(ctx, r.conn, r.facts); err != nil {
			return false, "", err
		}
	}
	if err := checkPlatform(r.facts, r.scope); err != nil {
		return false, "", err
	}
	if r.dirs, err = places.in(r.scope); err != nil {
		return false, "", err
	}
	r.useHost(r.conn)
	if r.art, err = r.Artifact(r.facts.GOOS, r.facts.GOARCH); err != nil {
		return false, "", err
	}
	r.version = r.art.ID
	if full := checkSpace(r.facts); full != nil {
		if there, err := intact(ctx, r.remote, r.dirs.Data, r.art); err != nil || !there {
			return false, "", errors.Join(err, full)
		}
	}
	// Check all preconditions first, so that a refused install leaves nothing on the machine.
	if r.record, err = r.readRecord(ctx); err != nil {
		return false, "", err
	}
	if r.manager, err = r.chooseManager(ctx); err != nil {
		return false, "", err
	}
	if r.record == nil {
		if err := checkSystemFiles(ctx, r.conn, r.remote, r.manager, r.dirs); err != nil {
			return false, "", err
		}
		if err := checkServiceFiles(ctx, r.conn, r.remote, r.manager, r.dirs); err != nil {
			return false, "", err
		}
	}
	if err := r.makeDataDir(ctx); err != nil {
		return false, "", err
	}
	if err := r.lock(ctx); err != nil {
		return false, "", err
	}
	if err := r.sameRecord(ctx); err != nil {
		return false, "", err
	}
	r.settleRuntime()
	r.remote.Manager = r.manager.Description().Name
	if err := r.readInstallation(ctx); err != nil {
		return false, "", err
	}
	if err := r.claim(ctx); err != nil {
		return false, "", err
	}
	note, err := r.joinHome(ctx, places.others)
	if len(all) == 1 && all[0].scope != r.scope && places.rival == "" {
		note += fmt.Sprintf("; the account's installation in %s scope remains as a separate machine; to remove it, run: %s", all[0].scope, r.uninstallCommand(all[0].scope))
	}
	return false, fmt.Sprintf("%s, %s scope, %s%s", r.facts, r.scope, r.manager.Description().Name, note), err
}

// sameRecord reads the service record again, because another install may have changed it before this install
// got the lock. If the record has changed, sameRecord chooses the service manager again.
func (r *run) sameRecord(ctx context.Context) error {
	now, err := r.readRecord(ctx)
	if err != nil || reflect.DeepEqual(now, r.record) {
		return err
	}
	r.record, r.detected = now, nil
	r.closeManager(r.manager)
	r.manager = nil
	r.manager, err = r.chooseManager(ctx)
	return err
}

// askSudo checks whether sudo works, but only if the scope requires root.
func (r *run) askSudo(ctx context.Context) (err error) {
	if r.scope == place.System && r.facts.UID != 0 {
		r.facts.Sudo, err = r.conn.Sudo(ctx)
	}
	return err
}

// makeDataDir creates the data directory with mode 0700 for the account.
func (r *run) makeDataDir(ctx context.Context) error {
	s := ssh.Script{Args: []string{r.dirs.Data, fmt.Sprint(r.facts.UID)}, Body: `
set -e
umask 077
[ -L "$1" ] && { echo "$1 is a symbolic link" >&2; exit 1; }
[ -d "$1" ] || mkdir -p "$1"
chmod 700 "$1"`}
	if r.scope == place.System {
		s.Body = strings.Replace(s.Body, `[ -d "$1" ] ||`, `p=$(dirname "$1"); [ -d "$p" ] || (umask 022; mkdir -p "$p")
chmod go+x "$p"
[ -d "$1" ] ||`, 1) + "\nchown \"$2\" \"$1\""
	}
	if _, err := r.remote.RunOK(ctx, r.scope == place.System, s); err != nil {
		return fmt.Errorf("cannot create %s on the machine: %w", r.dirs.Data, err)
	}
	return nil
}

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

// readInstallation reads the installation ID and the state of the installation, and creates the ID
// if there is none.
func (r *run) readInstallation(ctx context.Context) error {
	var id [16]byte
	rand.Read(id[:])
	out, err := r.remote.RunOK(ctx, false, ssh.Script{Args: []string{r.dirs.Data}, Input: []byte(hex.EncodeToString(id[:]) + "\n"), Body: installationScript})
	if err != nil {
		return fmt.Errorf("cannot write the installation ID on the machine: %w", err)
	}
	lines := strings.Fields(string(out))
	if len(lines) == 0 {
		return errors.New("cannot read the installation ID on the machine")
	}
	if raw, err := hex.DecodeString(lines[0]); err != nil || len(raw) != 16 {
		return fault.New(fault.Refused, "installation_torn", "%s/installation on the machine is not a valid installation ID", r.dirs.Data).
			WithHint("delete the machine with fleet delete, remove the file, and install again")
	}
	r.installation = secret.Of(lines[0])
	r.found = parseFound(lines)
	return nil
}

// parseFound reads the output of installationScript, split into words.
func parseFound(lines []string) (f found) {
	for i, w := range lines[1:] {
		switch {
		case w == "credential":
			f.credential = true
		case w == "exposed":
			f.exposed = true
		case w == "latched":
			f.latched = true
		case w == "current" && i+2 < len(lines):
			f.current = path.Base(lines[i+2])
		case w == "previous" && i+2 < len(lines):
			f.previous = path.Base(lines[i+2])
		case w == "held" && i+2 < len(lines):
			f.held = lines[i+2]
		}
	}
	return f
}
