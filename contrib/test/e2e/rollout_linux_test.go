//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// w.shell runs a script on the workstation, in w.dir. The script must succeed and print exactly want.
func (w *world) shell(script, want string) {
	w.t.Helper()
	system := *w
	system.bin = "/bin"
	if r := system.run("sh", "-ec", "cd "+w.dir+"\n"+script); r.exit != 0 || r.out != want {
		w.t.Errorf("%s\nwant %q, got %s", script, want, r)
	}
}

// TestRollOutToManyMachines installs on two accounts of one host from a hosts file, and then runs commands on both
// machines.
func TestRollOutToManyMachines(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	w.checkHostsFileAgain(h)
	t.Run("host keys", func(t *testing.T) { w.as(t).checkTrustByName(h) })
	w.startMux()
	t.Run("rsh", func(t *testing.T) { w.as(t).checkRsh() })
	t.Run("input and copies", func(t *testing.T) { w.as(t).checkInputAndCopies() })
	t.Run("workspaces", func(t *testing.T) { w.as(t).checkWorkspaces(h) })
	t.Run("reverse forward", func(t *testing.T) { w.as(t).checkReverseForward(h) })
}

// w.checkHostsFileAgain installs from a hosts file, edits the file and installs again. Afterwards, the machines web1
// and web2 exist with the label env=prod.
func (w *world) checkHostsFileAgain(h *lab.Host) {
	file := filepath.Join(w.dir, "hosts")
	args := []string{"install", "--hosts", file, "-i", w.lab.KeyPath()}
	run := func(first string, flags ...string) map[string]wire.Result {
		text := fmt.Sprintf("dana@%s fingerprint=%s %s\nerin@%[1]s fingerprint=%[2]s name=web2 label.env=prod\n", h.Addr(), w.fingerprint(h), first)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			w.t.Fatal(err)
		}
		out := w.must("fleet", slices.Concat(args, flags)...)
		if strings.Contains(out, "keeps its") {
			w.t.Errorf("the result says that the file was not applied: %s", out)
		}
		return parseMany(w.t, out).results
	}

	run("name=old label.env=test label.rack=7")
	want := []wire.FieldChange{{Field: "name", From: "old", To: "web1"}, {Field: "label.env", From: "test", To: "prod"}}
	if r := run("name=web1 label.env=prod", "--dry-run"); !slices.Equal(r["dana@"+h.Addr()].Changes, want) || r["erin@"+h.Addr()].Changes != nil {
		w.t.Errorf("the dry run reports %+v", r)
	}

	w.screen(&w.atTerminal(append(args, "--dry-run")...).screen, "change name=web1 (was old), label.env=prod (was test); keeps the labels rack")
	if r := run("name=web1 label.env=prod"); !slices.Equal(r["web1"].Changes, want) || r["web2"].Changes != nil {
		w.t.Errorf("the second install reports %+v", r)
	}

	if m := w.show("web1"); m.Labels["env"] != "prod" || m.Labels["rack"] != "7" {
		w.t.Fatalf("want the new label and the one that the file no longer has, got %v", m.Labels)
	}
}

func (w *world) checkTrustByName(h *lab.Host) { // R2
	right, wrong := w.fingerprint(h), "SHA256:"+strings.Repeat("A", 43)
	w.fails(0, "the machine web1 is at dana@"+h.Addr(), "trust", "rm", "web1")
	w.fails(6, "does not match", "trust", "nobody@"+h.Addr(), "--fingerprint", wrong)
	w.shell("fleet trust ls", "")
	w.must("fleet", "trust", "nobody@"+h.Addr(), "--fingerprint", right) // this works although the account "nobody" cannot log in
	w.must("fleet", "trust", "rm", "web1")

	a := w.atTerminal("trust", "web1")
	for _, step := range [][2]string{{"Does it match", "y"}, {"Please type yes", wrong}, {"does not match", "256 " + right + " root@h1 (ED25519)"}} {
		w.screen(&a.screen, step[0])
		io.WriteString(a.keys, step[1]+"\n")
	}
	w.screen(&a.screen, "pinned: ")
	w.must("fleet", "test", "web1")
	w.shell("fleet install "+w.show("web2").ID+" | cut -d' ' -f3", "web2\n")
	w.shell(`for host in web1 ssh://web1 'web1 -p 2'; do fleet ssh-config $host | sed -n 's/^hostname //p'; done`, h.Addr()+"\nweb1\nweb1\n")
	// Wrap ssh so that it uses a configuration with the blocks "Host web2" and "Host *". The block "Host web2" takes
	// precedence over the machine named web2. "Host *" does not, so web1 still resolves to its machine.
	w.shell(`mkdir wrapped; printf 'Host web2\n HostName 127.0.0.9\nHost *\n HostName %%h.invalid\n ControlPath /tmp/%%C\n' >wrapped/config
printf '#!/bin/sh\nexec /usr/bin/ssh -F %s "$@"\n' "$PWD/wrapped/config" >wrapped/ssh; chmod +x wrapped/ssh
for host in web1 web2; do PATH=$PWD/wrapped:$PATH fleet ssh-config $host | sed -n 's/^hostname //p'; done`, h.Addr()+".invalid\n127.0.0.9\n")
}

func (w *world) checkRsh() {
	w.shell(`echo in | fleet rsh -q -l dana web1 -T cat -n '| tr -d " \t"; exit 7' || echo $?`, "1in\n7\n")
	w.shell(`fleet rsh -- dana@web1 exec echo -- -h; echo 'id -un' | fleet rsh web2; echo in | fleet rsh -n web1 cat`, "-- -h\nerin\n")
	w.shell(`V=2 fleet rsh -o SendEnv=V web1 'echo $V'`, "2\n")
	w.fails(2, `runs as the account "dana"`, "rsh", "root@web1", "true")
	w.fails(2, `runs as the account "dana"`, "rsh", "-o", `User="root"`, "web1", "true")
	w.fails(255, "exact name", "rsh", w.show("web1").ID[:20], "true")
	w.fails(255, "no machine", "rsh", "nowhere", "true")
	w.shell(`export GIT_SSH_COMMAND='fleet rsh'
fleet rsh web1 git init -q --bare -b main "'my app'"
git init -q -b main app; git -C app -c user.name=D -c user.email=d@example.org commit -q --allow-empty -m first
git -C app push -q 'web1:my app' main; git clone -q 'ssh://dana@web1/~/my app' clone; git -C clone log --format=%s`, "first\n")

	w.fails(2, "only the subsystem sftp", "rsh", "web1", "-s", "netconf")
	w.shell(`printf '#!/bin/sh\nexec fleet rsh "$@"\n' >fleet-ssh; chmod +x fleet-ssh; echo hello >note
scp -S ./fleet-ssh note web1:note; echo get note note.back | sftp -S ./fleet-ssh -b - web1 >/dev/null; cat note.back`, "hello\n")

	needs(w.t, "rsync")
	w.shell(`mkdir site; head -c 5000000 /dev/urandom >'site/a b'
rsync -a -e 'fleet rsh' site/ 'web1:my site/'; rsync -a -e 'fleet rsh' 'dana@web1:my site/' back; diff -r site back`, "")
}

func (w *world) checkUnsentInput() {
	for _, line := range []string{"exec web1", "exec web1 --no-mux", "exec --all --json", "exec web1 --detach", "run web1", "order submit --all --wait"} {
		w.shell(`printf 'a\nb\n' | { read first; fleet `+line+` -- true 2>&1 | grep -c 'add -i'; cat; }`, "1\nb\n")
	}
	w.shell(`echo a | fleet exec -n web1 -- true 2>&1; true | fleet exec web1 -- true 2>&1; echo true | fleet exec web1 --script - 2>&1
printf 'web1\nweb2\n' >names; while read name; do fleet exec $name -- id -un 2>&1; done <names`, "dana\nerin\n")

	shell := w.typingInto(exec.CommandContext(w.t.Context(), "bash", "--norc", "-i")) // a terminal changes nothing
	shell.answers(`echo a | fleet exec --all -- touch started; echo typed=$?`, "typed=2")
	shell.answers(`cd `+w.dir+`; while read name; do fleet exec $name -- true; done <names; echo loop=$?`, "loop=0")
	shell.answers(`fleet exec web1 -- tee started <names; echo one=$?`, "one=2")
	shell.answers(`fleet exec web1 -- test ! -e started; echo untouched=$?`, "untouched=0")
}

func (w *world) checkInputAndCopies() {
	w.checkUnsentInput()
	w.shell(`echo 'id -un' | fleet exec -i -l env=prod --parallel 1 -- sh -s`, "web1: dana\nweb2: erin\n")
	w.shell(`fleet exec --all -- sh </etc/passwd 2>&1 | grep -c 'add -i'`, "1\n")
	w.shell(`head -c 3000000 /dev/zero | fleet exec -i --all -- wc -c | sort`, "web1: 3000000\nweb2: 3000000\n")
	w.shell(`fleet exec -i --all -- echo started </dev/zero || echo $?`, "2\n")

	w.shell(`echo A >a; echo B >b; fleet cp --all --dry-run a :dry >&2; fleet cp -l env=prod a b : >&2
fleet exec --all --parallel 1 -- sh -c 'test ! -e dry && cat a b'`, "web1: A\nweb1: B\nweb2: A\nweb2: B\n")
	w.shell(`fleet cp --all web1:a :c >&2; mkdir got; fleet cp web1:b web1:missing web2:c got || echo $?; cat got/b got/c`, "3\nB\nA\n")
	a, b := w.dir+"/a", w.dir+"/b"
	w.fails(9, "is not a directory", "cp", a, b, "web1:c")
	w.fails(9, "is not a directory", "cp", "web1:a", "web1:b", w.dir+"/new")
	w.fails(2, "the same name", "cp", "web1:a", "web2:a", w.dir)
	w.fails(2, "DST must be :PATH", "cp", "--all", a, b)
	w.fails(2, "needs a selector", "cp", "--dry-run", a, "web1:")
	w.must("fleet", "rsh", "web2", "mkdir only")
	m := parseMany(w.t, w.fails(3, "", "cp", "--all", "--jsonl", a, b, ":only").out)
	if doc, _ := m.results["web2"].JSONDocument.(map[string]any); m.results["web1"].OK || doc["files"] != 2.0 {
		w.t.Errorf("want two files on web2 and a failure on web1, got %+v", m)
	}
}

// slowPrepare is a prepare script that waits for the file ~/prepared.
const slowPrepare = `printf 'fetching\033[2J\n'; until [ -e ~/prepared ]; do sleep 0.05; done; printf built >&2`

func (w *world) checkWorkspaces(h *lab.Host) {
	w.input(slowPrepare, "fleet", "workspace", "create", "web1", "job", "--prepare", "-")
	old := strings.TrimSpace(w.must("fleet", "workspace", "create", "web2", "job"))
	for _, flag := range []string{"--no-mux=false", "--no-mux"} {
		w.sh(h, "dana", "rm -f ~/prepared")
		a := w.atTerminal("exec", flag, "-w", "job", "web1", "--", "echo", "running")
		w.screen(&a.screen, "fetching")
		w.sh(h, "dana", "touch ~/prepared")
		if w.screen(&a.screen, "built\r\nrunning"); strings.Contains(a.screen.String(), "\x1b") {
			w.t.Errorf("the script controls the terminal: %q", a.screen.String())
		}
	}
	w.shell("fleet exec -w job web1 -- echo quiet 2>&1", "quiet\n")

	w.shell(`head -c 2200000 /dev/urandom >big; fleet cp -w job --all big : >&2; echo N | fleet file write -w job web1:note
fleet cp -w job -r web1: content; ls content; fleet file cat -w job web1:note; fleet file cat -w job 'web1:~/prepared'
fleet file rm -w job web1:note; fleet exec -w job web1 -- sh -c 'ls; mkdir -p d/e'`, "big\nnote\nN\nbig\n")
	w.fails(9, "fleet file rm -r -w job web1:d", "file", "rm", "-w", "job", "web1:d")
	w.fails(2, "must not end in .", "file", "rm", "-r", "-w", "job", "web1:.")
	w.fails(2, "not a workspace name", "file", "rm", "-w", "", "web1:prepared")
	w.fails(5, "no workspace", "cp", "-w", "none", w.dir+"/big", "web1:")

	w.sh(h, "erin", "cd "+old+" && ln big twice && ln -s /usr usr && touch -h -d '73 hours ago' . * ../.records/job.json")
	const list = `fleet workspace ls -l env=prod | awk 'NR > 1 { sub(/[0-9]+[sm]$/, "now", $5); print $1, $2, $4, $5 }'`
	w.shell(list, "web1 job 2MiB now\nweb2 job 2MiB 3d\n")
	w.shell("fleet exec -w job web2 -- true; "+list, "web1 job 2MiB now\nweb2 job 2MiB now\n")
}

func (w *world) checkReverseForward(h *lab.Host) {
	needs(w.t, "curl")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "licence\n") }))
	defer server.Close()

	_, port, _ := strings.Cut(server.Listener.Addr().String(), ":")
	var out, notes lockedBuffer
	c := w.cmd(w.t.Context(), "fleet", "forward", "--reverse", "--json", "web1", "0:"+port, "7000:"+w.dir+"/none.sock", "/tmp/licence.sock:"+port)
	c.Stdout, c.Stderr = &out, &notes
	if err := c.Start(); err != nil {
		w.t.Fatal(err)
	}

	w.screen(&out, "licence.sock")
	var doc wire.PortForward
	if err := json.NewDecoder(strings.NewReader(out.String())).Decode(&doc); err != nil || doc.ListenAddr != fmt.Sprint("127.0.0.1:", doc.ListenPort) || !doc.Reverse {
		w.t.Fatalf("Decode: got error %v, output %s; want a reverse forward that listens on 127.0.0.1", err, out.String())
	}

	const curl = "curl -s -m 20 --noproxy '*' "
	overSocket := curl + "--unix-socket /tmp/licence.sock http://localhost/; true"
	works := func() error {
		if got := w.sh(h, "dana",
			curl+"-Z --no-progress-meter --parallel-immediate 'http://"+doc.ListenAddr+"/[1-20]'; "+overSocket); got != strings.Repeat("licence\n", 21) {
			return fmt.Errorf("the machine got %q; fleet printed %s", got, notes.String())
		}
		return nil
	}

	if err := works(); err != nil {
		w.t.Error(err)
	}

	w.sh(h, "dana", "test $(stat -c %a /tmp/licence.sock) = 600 && chmod 666 /tmp/licence.sock")
	if got := w.sh(h, "erin", overSocket); got != "" {
		w.t.Errorf("another account got %q from the socket", got)
	}

	w.sh(h, "dana", curl+"http://127.0.0.1:7000; true")
	w.screen(&notes, "none.sock on this workstation")
	w.fails(9, "address already in use", "forward", "-R", "web2", "7000:"+port)

	w.must("fleet", "restart", "web1")
	w.poll("the same port and socket after a restart", works)
	c.Process.Kill()
	c.Wait()
	w.nothing(h, "dana", "ls /tmp/licence.sock 2>/dev/null; ss -Hltn | grep -e :7000 -e "+doc.ListenAddr)
}
