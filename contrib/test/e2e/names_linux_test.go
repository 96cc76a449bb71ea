//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// nameUser is a workstation that uses the name db. Each has its own state, so that none fetches for another.
type nameUser struct {
	*world
	name                   string
	isOwner, isJob, isWarm bool
}

// namesWorld has one machine in each account of a host.
type namesWorld struct {
	*world
	host      *lab.Host
	overSSH   bool
	users     []nameUser
	stopDepot func()
}

// nameMoves lists the ways to give the name db to the machine in another account. Each row follows the one before it.
var nameMoves = []struct {
	name, to string
	move     func(*namesWorld)
}{
	{"rename", "second", func(w *namesWorld) {
		w.must("fleet", "rename", "db", "previous")
		w.askAll(func(u nameUser, r result) {
			if !u.isOwner && r.out != "first\n" {
				w.t.Errorf("%s, while the old name is free: got %s, want the renamed machine", u.name, r)
			}
		})
		w.must("fleet", "rename", "next", "db")
	}},
	{"delete and reuse", "first", func(w *namesWorld) {
		w.must("fleet", "delete", "db")
		w.must("fleet", "rename", "previous", "db")
	}},
	{"admit --replace", "third", (*namesWorld).admitsSuccessor},
	{"install --replace", "fourth", (*namesWorld).movesToNewHost},
}

func TestNameMeansItsNewMachine(t *testing.T) { // R56
	t.Parallel()
	for _, route := range []string{"ssh", "relay"} {
		t.Run(route, func(t *testing.T) {
			if route == "relay" {
				tier.BeforeRelease(t)
			}
			t.Parallel()
			w := newNamesWorld(t, route == "ssh")
			w.wantAccount("at first", "first")
			for i, row := range nameMoves {
				move := func() {
					row.move(w)
					w.wantAccount("after "+row.name, row.to)
				}
				if i == 0 && w.overSSH {
					w.reconnectsAfter(move)
				} else {
					move()
				}
			}

			if w.overSSH {
				w.execsWithState("rack=2", readOnlyState)
				w.execsWithState("rack=3", fullState)
				w.relinks()
			}

			w.stopDepot()
			w.refusesMovedNameWithoutDepot()
			w.stopPlane()
			for _, u := range w.users {
				u.ageNames()
				if r := u.run("fleet", "exec", "-n", "db", "--", "whoami"); r.out != "fourth\n" || r.err != "" {
					t.Errorf("%s without the server: got %s, want only the output", u.name, r)
				}
			}
		})
	}
}

func newNamesWorld(t *testing.T, overSSH bool) *namesWorld {
	w := &namesWorld{world: newWorld(t), overSSH: overSSH}
	w.host = w.world.host(lab.HostSpec{Accounts: []lab.Account{{Name: "first"}, {Name: "second"}, {Name: "third"}, {Name: "fourth"}}})
	var use []string
	use, w.stopDepot = w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")

	w.users = []nameUser{
		{name: "owner", isOwner: true}, {name: "owner2", isOwner: true, isWarm: true},
		{name: "mo"}, {name: "mo2", isWarm: true},
		{name: "job", isJob: true}, {name: "job2", isJob: true, isWarm: true},
	}
	for i := range w.users {
		w.addUser(&w.users[i])
	}

	w.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", w.dir+"/fleet-join.sh")
	w.must("fleet", "admit", "db", "next", "--label", "env=prod", "--out", w.dir)
	w.join("first", "db")
	w.join("second", "next")
	return w
}

func (w *namesWorld) addUser(u *nameUser) {
	u.world = w.as(w.t)
	if !u.isOwner {
		c := w.newComputer(u.name)
		u.world = c.world
		u.dir = filepath.Join(w.dir, u.name)
		w.must("fleet", "team", "add", u.name, "--key", c.key+".pub", "--invite", u.dir+"/invite")
		u.must("fleet", "login", "--invite-file", u.dir+"/invite", "--key", c.key)
		w.sh(w.host, "root", "echo "+quote(u.readFile(".ssh/id_ed25519.pub"))+" | tee -a /home/*/.ssh/authorized_keys")
	}

	if u.isJob && w.overSSH {
		u.must("fleet", "logout")
	}
	if u.isWarm {
		u.startMux()
	}
}

func (w *namesWorld) join(account, name string) {
	admission := filepath.Join(w.dir, name+".admission")
	err := errors.Join(w.host.Put(account, w.dir+"/fleet-join.sh", "fleet-join.sh", 0o600),
		w.host.Put(account, admission, "admission", 0o600), os.Remove(admission))
	if err != nil {
		w.t.Fatal(err)
	}

	w.sh(w.host, account, "cd; sh fleet-join.sh --admission admission")
	w.must("fleet", "wait", name, "--for", "ready", "--timeout", longTimeout)
	if w.overSSH {
		way := w.dest(w.host, account)
		w.must("fleet", append([]string{"trust", "--fingerprint", w.fingerprint(w.host)}, way...)...)
		w.must("fleet", append([]string{"host", "link", name}, way...)...)
	}
}

func (w *namesWorld) admitsSuccessor() {
	w.must("fleet", "admit", "db", "--replace", "--out", w.dir)
	w.askAll(func(u nameUser, r result) {
		if r.exit == 0 || !strings.Contains(r.err, "the old db is now named old-") {
			w.t.Errorf("%s before the successor joins: got %s, want an error that names the predecessor", u.name, r)
		}
	})
	w.join("third", "db")
}

// movesToNewHost installs a namesake while the old machine runs, and then types the commands that fleet prints.
func (w *namesWorld) movesToNewHost() {
	r := w.run("fleet", w.installArgs(w.host, "fourth", "db", "--replace")...)
	_, commands, found := strings.Cut(r.err, "place, run:\n")
	if r.exit != 0 || !found {
		w.t.Fatalf("got %s, want the commands that finish the move", r)
	}
	if r := w.run("fleet", "overview"); !strings.Contains(r.out, "2 machines claim the name db") {
		w.t.Errorf("got the overview %s, want it to report the name", r)
	}

	for line := range strings.Lines(commands) {
		if args, isCommand := strings.CutPrefix(line, "  fleet "); isCommand {
			w.must("fleet", strings.Fields(args)...)
		}
	}
	if got := w.show("db").Labels; got["env"] != "prod" {
		w.t.Errorf("got the labels %v, want those of the old machine", got)
	}
}

// reconnectsAfter breaks the connections of running commands once their workstations know that db has moved.
func (w *namesWorld) reconnectsAfter(move func()) {
	var commands []*exec.Cmd
	for _, u := range w.users[2:4] {
		out := new(lockedBuffer)
		cmd := u.cmd(w.t.Context(), "fleet", "exec", "-n", "db", "--", "sh", "-c", "echo started; until [ -e moved ]; do sleep 0.5; done; whoami")
		cmd.Stdout = out
		w.check(cmd.Start())
		w.screen(out, "started")
		commands = append(commands, cmd)
	}

	move()
	w.sh(w.host, "root", "kill $(pgrep -u first -x 'sshd(-session)?'); touch ~first/moved")
	for _, cmd := range commands {
		err := cmd.Wait()
		if out := fmt.Sprint(cmd.Stdout); err != nil || out != "started\nfirst\n" {
			w.t.Errorf("after a reconnect: got %q (%v), want the rest from the old machine", out, err)
		}
	}
}

// refusesMovedNameWithoutDepot gives the name db to a new machine, and then back.
func (w *namesWorld) refusesMovedNameWithoutDepot() {
	withoutDepot := func(args ...string) { w.fails(8, "not yet shared with your team", args...) }
	withoutDepot("rename", "db", "retired")
	withoutDepot("admit", "db", "--out", w.t.TempDir())
	colleagues := slices.DeleteFunc(slices.Clone(w.users), func(u nameUser) bool {
		return u.isOwner || (u.isJob && w.overSSH) // such a job has no login, so it cannot ask the plane
	})
	for _, u := range colleagues {
		u.ageNames()
		for range 2 { // the second command does not try the depot
			u.fails(2, "cannot reach the depot to confirm that the name has moved", "exec", "-n", "db", "--", "whoami")
		}
	}

	withoutDepot("rename", "db", "spare")
	withoutDepot("rename", "retired", "db")
	for _, u := range colleagues {
		if r := u.run("fleet", "exec", "-n", "db", "--", "whoami"); w.overSSH && r.out != "fourth\n" {
			w.t.Errorf("%s after the name moved back: got %s, want the same machine as before", u.name, r)
		}
	}
}

// These scripts change the state directory, $dir, in a mount namespace.
const (
	readOnlyState = `mount --bind -o ro "$dir" "$dir"`
	fullState     = `cd "$dir"; mount -t tmpfs -o size=64m,mode=700 full "$dir"; cp -a . "$dir"; cd; cat /dev/zero >"$dir/filler" || true`
)

// execsWithState runs a command that cannot store the change that its user's mux has downloaded.
func (w *namesWorld) execsWithState(label, prepare string) {
	mo := w.users[3]
	mo.must("fleet", "exec", "-n", "db", "--", "true") // the mux refreshes only while it has a connection
	w.must("fleet", "label", "db", label)
	mo.awaitRefresh(time.Now())

	cmd := mo.cmd(w.t.Context(), "fleet", "cp", "/etc/hostname", "db:")
	script := `dir=$HOME/.local; ` + prepare + `; exec "$@"`
	sandboxed := exec.CommandContext(w.t.Context(), "unshare", append([]string{"-m", "sh", "-ec", script, "sh", cmd.Path}, cmd.Args[1:]...)...)
	sandboxed.Env = cmd.Env
	if out, err := sandboxed.CombinedOutput(); err != nil {
		w.t.Errorf("after %s: got %v: %s", prepare, err, out)
	}
}

// relinks gives db a link that colleagues must approve. Only a full sync takes their previous link away.
func (w *namesWorld) relinks() {
	way := append(w.dest(w.host, "fourth"), "-o", "ProxyCommand=bash -c '"+bashProxy+"'")
	w.must("fleet", append([]string{"trust", "--fingerprint", w.fingerprint(w.host)}, way...)...)
	w.must("fleet", append([]string{"host", "link", "db"}, way...)...)
	w.wantAccount("after a new link", "fourth")

	mo := w.users[2]
	mo.must("fleet", "team", "status")
	if r := mo.run("fleet", "exec", "-n", "db", "--or-depot=false", "--", "whoami"); !strings.Contains(r.err, "fleet team allow db") {
		w.t.Errorf("after a sync: got %s, want a request to approve the link", r)
	}
	mo.must("fleet", "team", "allow", "db", "--yes")
}

func (w *namesWorld) wantAccount(when, want string) {
	w.askAll(func(u nameUser, r result) {
		if r.out != want+"\n" {
			w.t.Errorf("%s, %s: got %s, want %s", when, u.name, r, want)
		}
	})
}

// askAll runs whoami on db for each user, as if ten seconds had passed. The owner's own changes apply immediately.
func (w *namesWorld) askAll(check func(nameUser, result)) {
	moved := time.Now()
	for _, u := range w.users {
		switch {
		case u.isOwner:
		case u.isWarm && !u.isJob:
			u.awaitRefresh(moved)
		default:
			u.ageNames()
		}

		if u.isJob { // its pass expires after 30 days
			for _, file := range u.teamState("depot-pass") {
				os.Remove(file)
			}
		}

		args := []string{"--strict", "exec", "-n", "db", "--", "whoami"}
		r := u.run("fleet", args...)
		if len(u.teamState("name-check-*.failed")) > 0 { // on a busy computer, the depot can take over three seconds
			u.ageNames()
			r = u.run("fleet", args...)
		}
		check(u, r)
	}
}

func (u nameUser) teamState(pattern string) []string {
	files, _ := filepath.Glob(u.dir + "/.local/state/fleet/teams/*/" + pattern)
	return files
}

func (u nameUser) ageNames() {
	then := time.Now().Add(-localstate.NameCacheTTL)
	for _, file := range u.teamState("name-check-*.passed") {
		os.Chtimes(file, then, then)
	}
	for _, file := range append(u.teamState("name-check-*.failed"), u.teamState("name-check-*.plane/*")...) {
		os.Remove(file)
	}
}

// awaitRefresh waits until the mux has made the check, unless it has no connection.
func (u nameUser) awaitRefresh(after time.Time) {
	isOpen := func(c wire.MuxConnection) bool { return c.State == wire.MuxConnected }
	u.poll("the mux to refresh the names", func() error {
		for _, file := range u.teamState("name-check-*.passed") {
			if info, err := os.Stat(file); err == nil && info.ModTime().After(after) {
				return nil
			}
		}

		if slices.ContainsFunc(u.mux().Connections, isOpen) {
			return errors.New("not yet")
		}
		u.ageNames()
		return nil
	})
}
