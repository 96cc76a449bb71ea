//go:build integration

package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// mountShare mounts /srv/store at /mnt/share as an SMB share with file_mode=0777: anyone may write, but root owns every
// file, so the kernel refuses chmod and utimes. While the unit is stopped by a signal, the mount hangs like a dead NFS server's.
const mountShare = `mkdir -p /srv/store /mnt/share; [ -e /dev/fuse ] || mknod /dev/fuse c 10 229
systemd-run --unit share bindfs -f --force-user=root --force-group=root --perms=a+rwx -o attr_timeout=0,entry_timeout=0 /srv/store /mnt/share`

// share is a world whose machine "box" has the mount of mountShare.
type share struct {
	*world
	h *lab.Host
}

func TestSharesWorkAsWithSSH(t *testing.T) { // R34, R43
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	w.install(h, "dana", "box")
	use, _ := w.startDepot()
	w.must("fleet", use...)

	w.sh(h, "root", mountShare)
	w.nothing(h, "root", "grep -q /mnt/share /proc/mounts || echo not mounted")
	w.sh(h, "root", `mkdir /srv/store/app; printf '#!/bin/sh\necho "$1 in $(pwd)"\n' >/srv/store/app/job; cp /bin/sh /srv/store/app/sh
printf '#!/mnt/share/app/sh\n' >/srv/needs-share; chmod 755 /srv/store/app/* /srv/needs-share`)

	t.Run("no modes", func(t *testing.T) { share{w.as(t), h}.takesCopies() })
	t.Run("setgid", func(t *testing.T) { share{w.as(t), h}.passesGroupOn() })
	t.Run("umask and ACL", func(t *testing.T) { share{w.as(t), h}.restrictsNewModes() })
	t.Run("slow", func(t *testing.T) { share{w.as(t), h}.startsCommandsLate() })
	t.Run("dead", func(t *testing.T) { share{w.as(t), h}.endsCommands() })
	t.Run("dead workspace", func(t *testing.T) { share{w.as(t), h}.endsOrdersInWorkspace() })
}

func (s share) hang()   { s.sh(s.h, "root", "systemctl kill -s STOP share") }
func (s share) resume() { s.sh(s.h, "root", "systemctl kill -s CONT share") }

func (s share) wantOnHost(account, script, want string) {
	s.t.Helper()
	if got := strings.Join(strings.Fields(s.sh(s.h, account, script)), " "); got != want {
		s.t.Errorf("%s: got %q, want %q", script, got, want)
	}
}

// source creates a directory with a small and a large file, and returns its path.
func (s share) source(name string, dirMode, fileMode os.FileMode) string {
	dir := s.dir + "/" + name
	s.check(os.MkdirAll(dir+"/sub", 0o700))
	for file, size := range map[string]int{"/sub/small": 1, "/large": 2 << 20} {
		s.check(errors.Join(os.WriteFile(dir+file, []byte(strings.Repeat("x", size)), 0o600), os.Chmod(dir+file, fileMode)))
	}
	s.check(errors.Join(os.Chmod(dir+"/sub", dirMode), os.Chmod(dir, dirMode)))
	return dir
}

func (s share) takesCopies() {
	public := s.source("public", 0o555, 0o444)
	for range 2 {
		s.must("fleet", "cp", "-r", public, "box:/mnt/share/")
		s.must("fleet", "file", "write", "box:/mnt/share/made/list")
	}

	private := s.source("private", 0o700, 0o600)
	for _, source := range []string{private, private, private + "/large", private + "/sub/small"} {
		if r := s.run("fleet", "cp", "-r", source, "box:/mnt/share/"); r.exit == 0 || !strings.Contains(r.err, "would give it 0777") {
			s.t.Errorf("%s: want a refusal with its reason, got %s", source, r)
		}
	}
	s.fails(9, "needs mode 0600", "file", "write", "--mode", "600", "box:/mnt/share/key")
	s.fails(9, "pass --mode 0777", "file", "write", "--mode", "644", "box:/mnt/share/made/accepted")
	s.must("fleet", "file", "write", "--mode", "0777", "box:/mnt/share/made/accepted")

	s.wantOnHost("root", "cd /srv/store; find . -mindepth 1 -name app -prune -o -print | sort",
		"./made ./made/accepted ./made/list ./public ./public/large ./public/sub ./public/sub/small")
}

func (s share) passesGroupOn() {
	s.sh(s.h, "root", "install -d -o dana -g www-data -m 2750 /srv/www")
	site := s.source("site", 0o770, 0o640)
	s.must("fleet", "cp", "-rp", site, "box:/srv/www/")

	s.check(os.WriteFile(site+"/sub/second-deploy", nil, 0o640))
	s.must("fleet", "cp", "-r", site, "box:/srv/www/")
	s.must("fleet", "file", "write", "box:/srv/www/made/deep/file")

	s.wantOnHost("root", "find /srv/www ! -group www-data -o -type d ! -perm -2000", "")
	s.wantOnHost("root", "cd /srv/www; stat -c %a site/sub site/large site/sub/second-deploy", "2770 640 640")
}

func (s share) restrictsNewModes() {
	s.sh(s.h, "root", "install -d -o dana /srv/plain; install -d -o dana -g www-data -m 2775 /srv/reports; setfacl -d -m g::r-x,o::--- /srv/reports")
	open := s.source("open", 0o777, 0o777)
	for _, dir := range []string{"box:/srv/plain/", "box:/srv/reports/"} {
		s.must("fleet", "cp", "-r", open, dir)
		s.must("fleet", "file", "write", dir+"made/file")
	}

	const modes = "stat -c %a open/sub open/sub/small open/large made made/file"
	s.wantOnHost("root", "find /srv/plain -mindepth 1 -perm -002", "")
	s.wantOnHost("root", "cd /srv/reports; "+modes+"; find . ! -group www-data", "2750 750 750 2750 640")

	for flag, want := range map[string]string{"-r": "700\n", "-rp": "750\n"} {
		const script = `umask 077; "$0" cp "$1" box:/srv/reports/open "$2" && stat -c %a "$2/large"`
		download := exec.CommandContext(s.t.Context(), "sh", "-c", script, s.bin+"/fleet", flag, s.dir+"/download"+flag)
		download.Env = s.env
		if out, err := download.CombinedOutput(); string(out) != want {
			s.t.Errorf("cp %s under umask 077: got %q and %v, want the mode %s", flag, out, err, want)
		}
	}
}

func (s share) startsCommandsLate() {
	file := s.saveScript("data", "x")
	for _, c := range []struct {
		args []string
		exit int
		want string
	}{
		{[]string{"exec", "--dir", "/mnt/share/app", "box", "--", "./job", "a b"}, 0, "a b in /mnt/share/app"},
		{[]string{"run", "--dir", "/mnt/share/app", "box", "--file", file, "--", "./job", "a b"}, 0, "a b in /mnt/share/app"},
		{[]string{"exec", "--dir", "/mnt/share/app", "--env", "GOMEMLIMIT=2G", "box", "--", "printenv", "GOMEMLIMIT"}, 0, "2G"}, // invalid for Go
		{[]string{"exec", "box", "--", "/mnt/share/typo"}, 127, "/mnt/share/typo"},
		{[]string{"exec", "--detach", "box", "--", "/mnt/share/typo"}, 127, "/mnt/share/typo"},
		{[]string{"exec", "--detach", "box", "--", "/mnt/share/app/job"}, 0, "s_"},
	} {
		s.hang()
		fleet, output := s.startHung(c.args...)
		s.resume()

		fleet.Wait()
		if exit := fleet.ProcessState.ExitCode(); exit != c.exit || !strings.Contains(output.String(), c.want) {
			s.t.Errorf("%q: got exit %d and %q, want %d and %q", c.args, exit, output, c.exit, c.want)
		}
	}
}

// placeholders matches the processes that stand in for commands that wait for the share.
const placeholders = "'shim --placeholde[r]'"

// startHung starts fleet, and returns when its command waits for the share.
func (s share) startHung(args ...string) (*exec.Cmd, *lockedBuffer) {
	ctx, cancel := context.WithTimeout(s.t.Context(), hangAfter)
	s.t.Cleanup(cancel)

	fleet, output := s.cmd(ctx, "fleet", args...), new(lockedBuffer)
	fleet.Stdout = output
	fleet.Stderr = output
	s.check(fleet.Start())
	s.nothing(s.h, "root", "pgrep -f "+placeholders+" >/dev/null || echo no placeholder")
	return fleet, output
}

func (s share) endsCommands() {
	s.hang()
	defer s.resume()

	fleet, _ := s.startHung("exec", "--name", "hung", "box", "--", "/mnt/share/app/job")
	s.must("fleet", "exec", "box", "--", "true")
	s.must("fleet", "kill", "box", "hung")
	if fleet.Wait(); fleet.ProcessState.ExitCode() != 143 {
		s.t.Errorf("got %v after a kill, want exit 143", fleet.ProcessState)
	}

	ok := s.saveScript("ok.sh", "true")
	fleet, output := s.startHung("run", "box", "--dir", "/mnt/share/app", "--file", ok, "--", "true")
	s.nothing(s.h, "root", "grep -qs pipe /proc/$(pgrep -f "+placeholders+")/task/*/wchan || echo the placeholder is still starting")
	s.sh(s.h, "root", "kill -INT $(pgrep -f "+placeholders+")") // as an attached client does
	if fleet.Wait(); !strings.Contains(output.String(), wire.OrderKilled) {
		s.t.Errorf("got %q after an interrupt, want a killed order", output)
	}

	onShare := s.saveScript("shared.sh", "#!/mnt/share/app/sh\n")
	for name, args := range map[string][]string{
		"program":               {"--", "/mnt/share/app/job"},
		"interpreter":           {"--", "/srv/needs-share"},
		"directory":             {"--dir", "/mnt/share/app", "--", "true"},
		"directory with a file": {"--dir", "/mnt/share/app", "--file", ok, "--", "true"},
		"program with a file":   {"--file", ok, "--", "/mnt/share/app/job"},
		"program with an undo":  {"--undo", ok, "--", "/mnt/share/app/job"},
		"script with an undo":   {"--undo", ok, "--script", onShare},
	} {
		r := s.run("fleet", append([]string{"run", "box", "--timeout", "2s"}, args...)...)
		if r.exit == 0 || !strings.Contains(r.err, wire.OrderTimedOut) {
			s.t.Errorf("%s: want the order to time out, got %s", name, r)
		}
	}

	for id, args := range map[string][]string{
		"filed":  {"--dir", "/mnt/share/app", "--file", ok, "--", "true"},
		"phased": {"--undo", ok, "--", "/mnt/share/app/job"},
	} {
		s.must("fleet", append([]string{"run", "box", "--detach", "--id", id}, args...)...)
		s.awaitOrderLine(id, wire.OrderRunning)
		s.must("fleet", "order", "cancel", "--running", id)
		s.must("fleet", "run", "box", "--", "true") // it waits behind the cancelled order
	}

	s.must("fleet", "run", "box", "--detach", "--id", "fetching", "--undo", ok, "--fetch", "/mnt/share/log", "--", "true")
	s.nothing(s.h, "dana", "ls ~/.local/share/fleet-agent/*/sessions/*/"+shim.PackingFile+" >/dev/null || echo not packing")
	s.must("fleet", "order", "cancel", "--running", "fetching")
	s.must("fleet", "run", "box", "--", "true")

	s.must("fleet", "exec", "box", "--", "sh", "-c", `mkdir -p "$FLEET_CHECKS"; cd "$FLEET_CHECKS"
ln -s /mnt/share/app/job a-shared; printf '#!/bin/sh\ntouch ~/checked\n' >b-local; chmod +x b-local`)
	s.must("fleet", "probe", "box") // it does not wait long for the first check-in
	s.nothing(s.h, "dana", "[ -e checked ] || echo the local check has not run")
	s.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
}

func (s share) endsOrdersInWorkspace() {
	s.must("fleet", "workspace", "create", "box", "app", "--root", "/mnt/share/work")
	s.hang()
	defer s.resume()

	if r := s.run("fleet", "run", "box", "-w", "app", "--timeout", "1s", "--", "true"); !strings.Contains(r.err, wire.CodeWorkspaceFailed) {
		s.t.Errorf("want the order to be refused at its limit, got %s", r)
	}

	s.must("fleet", "run", "box", "--detach", "--id", "stuck", "-w", "app", "--", "true")
	s.awaitOrderLine("stuck", wire.OrderClaimed)
	s.must("fleet", "order", "cancel", "--running", "stuck")
	s.must("fleet", "run", "box", "--", "true") // it waits behind the cancelled order
}

func (s share) awaitOrderLine(id, state string) {
	s.poll("the order "+id+" to be "+state, func() error {
		if out := s.must("fleet", "order", "ls", "--batch", id); !strings.Contains(out, state) {
			return errors.New(out)
		}
		return nil
	})
}
