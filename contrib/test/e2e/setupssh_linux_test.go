//go:build integration

package e2e

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// killAfter kills fleet when it has printed a line with these words. fleet may also succeed before that.
func (w *world) killAfter(words string, args ...string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), hangAfter)
	defer cancel()

	c := w.cmd(ctx, "fleet", args...)
	out, err := c.StdoutPipe()
	if err != nil {
		w.t.Fatal(err)
	}

	c.Stderr = c.Stdout
	if err := c.Start(); err != nil {
		w.t.Fatal(err)
	}

	for lines := bufio.NewScanner(out); lines.Scan(); {
		w.t.Log(lines.Text())
		if strings.Contains(lines.Text(), words) {
			c.Process.Kill()
			c.Wait()
			return
		}
	}

	if err := c.Wait(); err != nil {
		w.t.Fatalf("fleet has failed before %q: %v", words, err)
	}
}

func TestSetupOverSSHContinuesAfterEachStep(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.sudoHost(lab.HostSpec{}, "log_output, !compress_io")
	w = w.withAskpass(sudoPassword)
	login := []string{"-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(h), "--name", "box"}
	setup := func(more ...string) []string {
		return slices.Concat([]string{"setup", "mo@" + h.Addr(), "--yes"}, login, more)
	}
	url := "https://" + h.Addr()

	w.sh(h, "root", "systemd-run --socket-property=ListenStream=443 true; chmod g+w /usr/local/bin")
	w.sh(h, "root", "mount --bind /var /var && mount -o remount,bind,noexec /var") // as on a hardened host
	w.fails(9, `"/usr/local/bin" on the host is writable by a non-root account`, setup()...)
	w.sh(h, "root", "install /bin/false /usr/bin/planed; install /bin/false /usr/bin/depotd") // with the package, nothing is uploaded
	w.fails(9, "--url "+url+":8443", setup("--url", url)...)
	w.sh(h, "root", "rm /usr/bin/planed /usr/bin/depotd; chmod g-w /usr/local/bin")
	w.fails(9, "--url "+url+":8443", setup("--url", url)...)
	w.fails(9, "because port 443 is taken", append([]string{"setup", "dana@" + h.Addr()}, login...)...)
	w.answerSetup("no", h, login...).ends("nothing was changed")
	w.sh(h, "root", "test ! -e /var/lib/fleet-setup && test ! -e /usr/local/bin/planed")

	// The first runs end during the upload, while planed starts the plane, and when this computer cannot store a key.
	w.killAfter("uploading", setup()...)
	starting := w.cmd(t.Context(), "fleet", setup("--keys-dir", "/dev/null/keys")...)
	if err := starting.Start(); err != nil {
		t.Fatal(err)
	}
	w.poll("the plane's data", func() error {
		_, err := os.Stat(h.Root() + "/var/lib/fleet/plane.json")
		return err
	})
	starting.Process.Kill()
	starting.Wait()
	w.fails(1, "so it was left on the host", setup("--keys-dir", "/dev/null/keys")...)
	keys := w.sh(h, "root", "cat /var/lib/fleet/root.key /var/lib/fleet-setup/fleet-recovery.key")

	stranger := *w
	stranger.env = append([]string{"HOME=" + t.TempDir()}, w.env[1:]...)
	stranger.fails(9, "that was not set up from this workstation", setup()...)

	w.sh(h, "root", `nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }; add rule inet wall in iif != lo tcp dport 8444 reject with tcp reset'`)
	w.fails(7, "cannot reach its TCP port 8444:", setup("--url", url+":9443")...)
	w.sh(h, "root", "nft delete table inet wall")
	for _, step := range []string{"logged in to", "using the depot", "your team is in", "admit ", "credential "} {
		w.killAfter(step, setup()...)
	}
	w.shows(`"url": "`+url+`:9443"`, setup("--json")...)
	w.fails(9, "and they are in use", setup("--url", url+":8443")...)
	w.shows("mo", "run", "box", "--", "id", "-un")
	if machines := w.must("fleet", "ls", "--jsonl"); strings.Count(machines, "\n") != 1 {
		t.Errorf("want one machine, got %s", machines)
	}
	if stored := readMatching(t, w.dir+"/home/fleet-keys/*/root.key") + readMatching(t, w.dir+"/home/fleet-keys/*/fleet-recovery.key"); stored != keys {
		t.Error("this computer does not have the server's keys")
	}
	w.sh(h, "root", "test -d /var/log/sudo-io")
	w.nothing(h, "root",
		"find /var/lib/fleet* /home -name root.key -o -name fleet-recovery.key -o -name fleet.invite; grep -rlE 'PRIVATE KEY|SECRET-KEY' /var/log/sudo-io")

	t.Run("a repeated copy", func(t *testing.T) { w.as(t).checkRepeatedCopy(h) })
	t.Run("workspace rm asks", func(t *testing.T) { w.as(t).checkRemovalQuestion(h) })

	// The host loses its server and its agent, and the person starts anew.
	w.sh(h, "mo", "~/.local/share/fleet-agent/*/current/agentd uninstall")
	w.sh(h, "root", "systemctl stop planed depotd; rm -rf /var/log/fleet /var/lib/fleet* /var/lib/private/* /etc/fleet*")
	_, giveUp, _ := strings.Cut(w.fails(9, "a previous plane", setup("--url", url+":9443")...).err, "first run: fleet ")
	forget, move, _ := strings.Cut(giveUp, " && ")
	w.shows("", strings.Fields(forget)...)
	w.sys("sh", "-c", move)
	agreed := w.answerSetup("yes", h, append(login, "--url", url+":9443")...)
	agreed.shows("your team is in")
	agreed.shows("The server is ready")
	agreed.shows("fleet help backup")
	agreed.ends("--webhook-file")
	if err := agreed.cmd.Wait(); err != nil {
		w.t.Fatal(err)
	}
	w.shows("mo", "exec", "box", "--", "id", "-un")
	w.shows("mo", "run", "box", "--", "id", "-un")
}

func TestSetupChoosesKeyBeforeInstalling(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.sudoHost(lab.HostSpec{}, "use_pty")
	w = w.withAskpass(sudoPassword)
	w.sys("sh", "-c", "mkdir -p "+w.dir+"/home/.ssh; cd "+w.dir+`/home/.ssh; for type in ecdsa ed25519; do ssh-keygen -q -t $type -N '' -f id_$type; done`)
	login := []string{"-i", w.lab.KeyPath(), "--fingerprint", w.fingerprint(h)}
	script := append([]string{"setup", "mo@" + h.Addr(), "--yes"}, login...)

	w.fails(2, "--key "+w.lab.KeyPath(), script...)
	w.sh(h, "root", "test ! -e /var/lib/fleet-setup && test ! -e /usr/local/bin/planed")

	// This run fails before the login, and the next one remembers its key.
	w.answerSetup("yes", h, append(login, "--keys-dir", "/dev/null/keys")...).ends("so it was left on the host")
	w.must("fleet", script...)
	w.sys("rm", "-r", w.dir+"/home/.ssh")
	w.must("fleet", "login", "https://"+h.Addr())
}

// answerSetup starts fleet setup at a terminal, picks the key that logs in, and answers its question.
// An earlier run must have confirmed the host for sudo.
func (w *world) answerSetup(answer string, h *lab.Host, flags ...string) *typedShell {
	w.t.Helper()
	person := *w
	person.env = append(slices.Clone(w.env), "SSH_ASKPASS_REQUIRE=force")
	terminal := person.typing(append([]string{"setup", "mo@" + h.Addr()}, flags...)...)
	terminal.shows("(" + w.lab.KeyPath() + "), which the host accepted")
	terminal.shows("Which key (number)? ")
	fmt.Fprintln(terminal.terminal, 1)
	terminal.shows("start the plane at https://" + h.Addr())
	terminal.shows("Set up the server (yes/no)? ")
	fmt.Fprintln(terminal.terminal, answer)
	return terminal
}

// checkRemovalQuestion removes a workspace with unsaved work at a terminal.
func (w *world) checkRemovalQuestion(h *lab.Host) {
	w.must("fleet", "workspace", "create", "box", "notes")
	w.must("fleet", "exec", "box", "-w", "notes", "--", "touch", "idea")
	remove := func(answer string) *typedShell {
		terminal := w.typing("workspace", "rm", "box", "notes")
		terminal.shows("1 file outside git")
		terminal.shows("Delete the workspace with all its files (yes/no)? ")
		fmt.Fprintln(terminal.terminal, answer)
		return terminal
	}
	remove("no").ends("workspace notes was not removed")
	w.shows("idea", "exec", "box", "-w", "notes", "--", "ls")

	agreed := remove("yes")
	agreed.ends("? yes")
	if err := agreed.cmd.Wait(); err != nil {
		w.t.Fatal(err)
	}
	w.nothing(h, "mo", "find ~ -name idea")
}

// checkRepeatedCopy repeats a copy that has failed, in each direction.
func (w *world) checkRepeatedCopy(h *lab.Host) {
	const tree = "mkdir site; head -c 300000 /dev/urandom >site/large; echo 123 >site/small; mkfifo site/fifo"
	w.sh(h, "mo", "cd; "+tree)
	w.sys("sh", "-c", "cd "+w.dir+"; "+tree)

	copies := [][2]string{{w.dir + "/site", "box:up"}, {"box:site", w.dir + "/down"}, {"box:site", "box:across"}}
	for _, c := range copies {
		w.fails(3, "not copied", "cp", "-r", c[0], c[1])
	}

	w.fails(3, "not copied", "cp", "-r", "box:site", "box:anew")
	w.sh(h, "mo", "cd; rm -r anew site/fifo; mkdir anew; echo own >anew/small; touch -d '1 minute' anew anew/small")
	w.shows("was replaced", "cp", "-r", "box:site", "box:anew")
	w.sh(h, "mo", "cd; grep own anew/small && diff -r site anew/site")
	w.sys("rm", w.dir+"/site/fifo")
	for _, c := range copies {
		w.shows(`"kept_bytes": 300004`, "cp", "-r", "--json", c[0], c[1])
	}

	w.sh(h, "mo", "cd; diff -r site across && test ! -e up/site")
	w.must("fleet", "cp", "-r", "box:site", "box:across")
	w.sh(h, "mo", "cd; diff -r site across/site")
	for range 3 {
		w.must("fleet", "cp", "--no-mux", "box:site/small", "box:small")
		w.must("fleet", "cp", "--no-mux", "box:site/small", w.dir)
	}

	for line := range strings.Lines(w.must("fleet", "sessions", "box", "--since", "1h")) {
		if strings.Contains(line, "from site") && strings.Contains(line, "failed") {
			w.t.Errorf("the sender has not got the result: %s", line)
		}
	}
	w.shows("to /home/mo/across/site (\nsmall", "sessions", "box", "--since", "1h")
}
