//go:build integration

package e2e

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
)

// TestLifeOfAMachine uses a machine from its install to its uninstall.
func TestLifeOfAMachine(t *testing.T) { // R5, R6, R12, R29
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{})
	doc := w.install(h, "dana", "box", "--label", "env=prod")
	if doc.IdentityMatched != (wire.IdentityMatches{AccountAuthenticated: true, HostKeyMatchesPin: true, PlaneRowConfirmed: true}) ||
		len(doc.Steps) != 10 || doc.Machine.Presence != wire.Present || !doc.Artifact.Sent {
		t.Fatalf("want a complete match, ten steps, an uploaded artifact and a present machine, got %+v", doc)
	}

	if m := w.show("box"); m.Labels["env"] != "prod" || m.Agent.ServiceManager != "systemd" || m.Agent.Scope != "user" {
		t.Errorf("want the label, and a systemd service in user scope, got %+v", m)
	}

	// R1: the secret from the install is replaced after the first check-in.
	w.poll("generation 2", func() error {
		if g := w.show("box").Credential.Generation; g != 2 {
			return fmt.Errorf("generation %d", g)
		}
		return nil
	})

	again := w.install(h, "dana", "box")
	if again.Artifact.Sent || again.Machine.ID != doc.Machine.ID || len(w.machines()) != 1 {
		t.Errorf("a repeated install: want the same machine and no upload, got %+v", again)
	}

	t.Run("files", func(t *testing.T) {
		large := make([]byte, 3<<20+1)
		rand.Read(large)
		if r := w.input(string(large), "fleet", "file", "write", "box:dir name/large", "--mode", "640"); r.exit != 0 {
			t.Errorf("want exit 0, got %s", r)
		}

		if r := w.run("fleet", "file", "cat", "box:~/dir name/large"); r.out != string(large) || r.exit != 0 {
			t.Errorf("want exit 0 and %d unchanged bytes, got exit %d and %d bytes: %s", len(large), r.exit, len(r.out), r.err)
		}
		if out := w.sh(h, "dana", "stat -c '%a %U %s' 'dir name/large'; ls -A 'dir name' | wc -l"); out != fmt.Sprintf("640 dana %d\n1\n", len(large)) {
			t.Errorf("want one complete file with mode 640, got %q", out)
		}
		if r := w.run("fleet", "file", "ls", "box:dir name", "--json"); r.exit != 0 || !strings.Contains(r.out, `"name": "large"`) {
			t.Errorf(`want exit 0 and the file "large", got %s`, r)
		}

		if r := w.run("fleet", "file", "cat", "box:/etc/shadow"); r.exit != 9 || !strings.Contains(r.err, "permission denied") {
			t.Errorf(`want exit 9 and "permission denied", got %s`, r)
		}

		w.must("fleet", "file", "rm", "-r", "box:dir name")
		if r := w.run("fleet", "file", "ls", "box:dir name"); r.exit != 5 {
			t.Errorf("want exit 5, because the directory was removed, got %s", r)
		}
	})

	t.Run("copies", func(t *testing.T) {
		dir := t.TempDir()
		here := func(script string) {
			t.Helper()
			cmd := exec.Command("sh", "-ec", script)
			cmd.Dir = dir
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%s: sh failed: %v, output %s", script, err, out)
			}
		}

		here(`mkdir -p 'from/a b/empty'; head -c 9000001 /dev/urandom >from/large; printf x >"from/a b/$(printf '\377')"
			ln -s ../large 'from/a b/link'; chmod 640 from/large; touch -d '2001-02-03 04:05:06.789' from/large 'from/a b'`)
		w.must("fleet", "cp", "-r", dir+"/from", "box:copied")
		if out := w.sh(h, "dana", "stat -c '%a %U %s %y' copied/large; readlink 'copied/a b/link'"); !strings.HasPrefix(out, "640 dana 9000001 2001-02-03 ") ||
			!strings.HasSuffix(out, "\n../large\n") {
			t.Errorf("want the mode, the time and the link of the original, got %q", out)
		}

		w.must("fleet", "cp", "-r", "box:copied", dir+"/back")
		here("diff -r --no-dereference from back")
		w.must("fleet", "cp", "box:copied/large", "box:") // a copy within the machine goes through this workstation
		w.sh(h, "dana", "cmp copied/large large")
		w.fails(9, "is a directory", "cp", "box:copied", dir+"/x")
		w.fails(9, "permission denied", "cp", dir+"/from/large", "box:/etc/large")
		w.sh(h, "dana", "rm -r copied large")
	})

	t.Run("watch", func(t *testing.T) { // R35
		w.sh(h, "dana", "mkdir -p watched/a")
		ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
		defer cancel()

		cmd := w.cmd(ctx, "fleet", "file", "watch", "box:watched", "--json")
		var said lockedBuffer
		cmd.Stderr = &said

		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}

		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}

		events := json.NewDecoder(out)
		// until() returns the next event with this kind and path. It skips all events before
		// that one.
		until := func(event string, path wire.Bytes) (ev wire.WatchEvent) {
			t.Helper()
			for {
				ev = wire.WatchEvent{}
				if err := events.Decode(&ev); err != nil {
					t.Fatalf("no event %s for the path %q: %v: %s", event, path, err, said.String())
				}
				if ev.Event == event && ev.Path == path {
					return ev
				}
				if ev.Event == wire.WatchOverflow {
					t.Fatalf("got %+v before the event %s for the path %q", ev, event, path)
				}
			}
		}

		if ev := until(wire.WatchReady, ""); ev.WatchedRoot != "/home/dana/watched" || ev.Machine != doc.Machine.ID {
			t.Errorf("want the machine and the watched directory, got %+v", ev)
		}

		w.sh(h, "dana", "echo x >watched/a/one && mv watched/a/one watched/two && mkdir -p watched/n/m && echo y >watched/n/m/f && rm -r watched/n")
		until(wire.WatchCreated, "a/one")
		until(wire.WatchWritten, "a/one")
		if ev := until(wire.WatchRenamed, "two"); ev.FromPath != "a/one" {
			t.Errorf("want a rename from a/one, got %+v", ev)
		}

		until(wire.WatchCreated, "n")
		until(wire.WatchRemoved, "n")

		// fleet reconnects if its connection breaks, and reports what changed meanwhile.
		w.sh(h, "dana", "pkill -KILL -u dana -x sshd; echo z >watched/meanwhile")
		until(wire.WatchWritten, "meanwhile")

		// A restarted agent does not know what changed while it was down. It therefore sends the
		// event "overflow", which says that changes are missing.
		w.sh(h, "dana", "systemctl --user restart fleet-agent")
		for ev := (wire.WatchEvent{}); ev.Event != wire.WatchOverflow; {
			ev = wire.WatchEvent{}
			if err := events.Decode(&ev); err != nil {
				t.Fatalf("want an overflow event, got %v: %s", err, said.String())
			}
			if ev.Event == wire.WatchOverflow && ev.Reason != wire.OverflowResume {
				t.Errorf("want an overflow with the reason resume, got %+v", ev)
			}
		}

		until(wire.WatchReady, "")
		cmd.Process.Signal(syscall.SIGINT)
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 130 || !strings.Contains(said.String(), "reconnected") {
			t.Errorf("want exit 130 and a reconnect, got %v: %s", err, said.String())
		}
		w.sh(h, "dana", "rm -r watched")
	})

	t.Run("forward", func(t *testing.T) { // R31
		var agent wire.AgentStatus
		if err := json.Unmarshal([]byte(w.sh(h, "dana", "~/.local/share/fleet-agent/*/current/agentd status --json")), &agent); err != nil {
			t.Fatal(err)
		}

		session := strings.TrimSpace(w.must("fleet", "exec", "--detach", "box", "--", "sleep", "1000"))
		ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
		defer cancel()

		cmd := w.cmd(ctx, "fleet", "forward", "box", "0:"+agent.SocketPath, "--session", session, "--json")
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}

		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}

		var f wire.PortForward
		if err := json.NewDecoder(out).Decode(&f); err != nil || f.Machine != doc.Machine.ID || f.ListenPort == 0 {
			t.Fatalf("want the machine and a port, got %+v, %v", f, err)
		}

		// The port leads to the agent, which refuses requests without a token.
		get := func() error {
			resp, err := http.Get("http://" + f.ListenAddr + "/v1/identity")
			if err != nil {
				return err
			}
			resp.Body.Close()
			if resp.StatusCode != http.StatusUnauthorized {
				return fmt.Errorf("status %d", resp.StatusCode)
			}
			return nil
		}

		if err := get(); err != nil {
			t.Error(err)
		}

		w.sh(h, "dana", "systemctl --user restart fleet-agent")
		w.poll("the forward to work again", get)

		// Killing the session also ends the forward.
		w.must("fleet", "kill", "box", session)
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 {
			t.Errorf("command: got %v, want exit 1", err)
		}

		if err := get(); err == nil {
			t.Error("the port is still open")
		}
		w.fails(2, "loopback", "forward", "box", "0.0.0.0:0:80")
	})

	t.Run("workspace", func(t *testing.T) { // R31, R33
		w.sh(h, "dana", "git init -q --bare -b main repo.git && git clone -q repo.git seed 2>/dev/null && cd seed && echo one >file && git add file && "+
			"git -c user.name=d -c user.email=d@x commit -q -m one && git push -q origin HEAD:main && cd .. && rm -rf seed")
		script, env := filepath.Join(w.dir, "prepare"), filepath.Join(w.dir, "env")
		if err := os.WriteFile(script, []byte(
			"echo \"$FLEET_WORKSPACE $FLEET_BRANCH $SECRET\" >>../prepared\n[ ! -e stop ] || { echo there is a stop >&2; exit 3; }\n"), 0o600); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(env, []byte("SECRET=s3cret\n"), 0o600); err != nil {
			t.Fatal(err)
		}

		path := strings.TrimSpace(w.must("fleet", "workspace", "create", "box", "task", "--repo", "/home/dana/repo.git#mine",
			"--root", "~/tasks", "--prepare", script))
		if path != "/home/dana/tasks/task" {
			t.Errorf("want /home/dana/tasks/task, got %s", path)
		}

		in := []string{"exec", "-w", "task", "--env-file", env, "box", "--"}
		if r := w.run("fleet", append(in, "sh", "-c",
			"pwd; cat file; git branch --show-current; echo $FLEET_WORKSPACE; echo more >>file")...); r.out != path+"\none\nmine\ntask\n" {
			t.Errorf("want the workspace, its file and its branch, got %s", r)
		}

		w.must("fleet", append(in, "grep", "-q", "more", "file")...)
		if s := w.sh(h, "dana", "cat tasks/prepared; grep -r s3cret .local/share/fleet-agent || true"); s != strings.Repeat("task mine s3cret\n", 2) {
			t.Errorf("want two runs of the prepare script and no stored secret, got %q", s)
		}

		w.sh(h, "dana", "touch tasks/task/stop")
		w.fails(255, "there is a stop", append(in, "touch", "/home/dana/started")...)
		w.sh(h, "dana", "[ ! -e started ] && rm tasks/task/stop")
		w.fails(255, "no workspace", "exec", "-w", "none", "box", "--", "true")
		session := strings.TrimSpace(w.must("fleet", "exec", "-w", "task", "--detach", "box", "--", "sleep", "1000"))
		if r := w.run("fleet", "workspace", "show", "box", "task", "--json"); !strings.Contains(r.out, `"sessions": 1`) {
			t.Errorf("want one session in the workspace, got %s", r)
		}

		w.fails(9, "is in use", "workspace", "rm", "box", "task")
		w.must("fleet", "kill", "box", session)
		w.poll("the workspace to be free", func() error {
			if r := w.run("fleet", "workspace", "rm", "box", "task"); r.exit != 0 {
				return fmt.Errorf("%s", r)
			}
			return nil
		})

		if s := w.sh(h, "dana", "ls tasks; ls -d .local/share/fleet-agent/*/sessions/"+session+" 2>/dev/null || true"); s != "prepared\n" {
			t.Errorf("want no workspace and no session directory, got %q", s)
		}
		if r := w.run("fleet", "workspace", "ls", "box"); r.exit != 0 || r.out != "" {
			t.Errorf("want no workspaces, got %s", r)
		}
	})

	t.Run("exec", func(t *testing.T) { // R34
		r := w.input("in", "fleet", "exec", "-i", "box", "--", "sh", "-c", "cat; echo err >&2; exit 7")
		if r.out != "in" || r.err != "err\n" || r.exit != 7 {
			t.Errorf(`want the input, "err" on standard error and exit 7, got %s`, r)
		}

		if r := w.run("fleet", "exec", "box", "--", "printf", "%s|", "a b", "$HOME", "", "it's"); r.out != "a b|$HOME||it's|" {
			t.Errorf("want unchanged arguments, got %s", r)
		}
		if r := w.run("fleet", "exec", "box", "--", "sh", "-c", "kill -TERM $$"); r.exit != 128+15 {
			t.Errorf("want exit 143, got %s", r)
		}
		if r := w.run("fleet", "exec", "box", "--", "/nonexistent"); r.exit != 127 && r.exit != 255 {
			t.Errorf("want exit 127 or 255, got %s", r)
		}

		if r := w.run("fleet", "exec", "nobox", "--", "true"); r.exit != 255 || !strings.Contains(r.err, "nobox") {
			t.Errorf("want exit 255 and the unknown name, got %s", r)
		}
	})

	t.Run("the loopback port is open only with --listen", func(t *testing.T) { // R24, R31
		agentd := dataGlob + "/current/agentd"
		ask := func(account, token string) string {
			return w.sh(h, account,
				"bash -c 'exec 3<>/dev/tcp/127.0.0.1/7750 && printf \"GET /v1/status HTTP/1.1\\r\\nHost: localhost\\r\\nConnection: close\\r\\nAuthorization: Bearer %s\\r\\n\\r\\n\" "+
					token+" >&3 && cat <&3' 2>/dev/null || echo refused")
		}

		if got := ask("dana", "x"); !strings.Contains(got, "refused") {
			t.Errorf("without --listen: want a refused connection, got %q", got)
		}

		for _, addr := range []string{"0.0.0.0:7750", "localhost:7750", "[::]:7750", "[::ffff:127.0.0.1]:7750"} {
			w.fails(2, "loopback", w.installArgs(h, "dana", "box", "--listen", addr)...)
		}

		w.install(h, "dana", "box", "--listen", "127.0.0.1:7750")
		none := ask("root", "fa_none")
		if !strings.HasPrefix(none, "HTTP/1.1 401 ") || ask("dana", "x") != none {
			t.Errorf("without a token: want status 401 for every account, got %q", none)
		}

		w.must("fleet", "restart", "box")
		if got := ask("dana", strings.TrimSpace(w.sh(h, "dana", agentd+" token"))); !strings.HasPrefix(got, "HTTP/1.1 200 ") {
			t.Errorf("with a token, after a restart: %q", got)
		}

		if out := w.sh(h, "root", "ss -Hltn 'sport = :7750'"); strings.Count(out, "\n") != 1 || !strings.Contains(out, "127.0.0.1:7750") {
			t.Errorf("agentd listens at %s, want only 127.0.0.1:7750", out)
		}

		w.install(h, "dana", "box", "--listen", "off")
		if got := ask("dana", "x"); !strings.Contains(got, "refused") {
			t.Errorf("after --listen off: want a refused connection, got %q", got)
		}
	})

	t.Run("a stopped machine stays stopped after a reboot until start", func(t *testing.T) {
		w.must("fleet", "stop", "box")
		w.must("fleet", "wait", "box", "--for", "stopped", "--timeout", longTimeout)
		if m := w.show("box"); m.Lifecycle.Reason == nil || *m.Lifecycle.Reason != wire.ReasonPerson {
			t.Errorf("want a stop by a person, got %+v", m.Lifecycle)
		}

		if err := h.Reboot(t.Context()); err != nil {
			t.Fatal(err)
		}

		w.fails(9, "stopped", append([]string{"install"}, w.dest(h, "dana")...)...)
		if m := w.show("box"); m.Lifecycle.State != wire.LifecycleStopped {
			t.Errorf("want the lifecycle stopped, got %+v", m.Lifecycle)
		}

		w.must("fleet", "start", "box")
		w.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	})

	t.Run("after a power cut the lifecycle is unknown until the machine returns", func(t *testing.T) {
		if err := h.PowerCut(t.Context()); err != nil {
			t.Fatal(err)
		}

		w.setSilence(programs.ShortSilence)
		w.must("fleet", "wait", "box", "--for", "absent", "--timeout", longTimeout)
		if m := w.show("box"); m.Lifecycle.State != wire.LifecycleUnknown {
			t.Errorf("want the lifecycle unknown, got %+v", m.Lifecycle)
		}

		if err := h.Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		w.setSilence(programs.Silence)
		w.awaitCheckIn("box")
	})

	t.Run("uninstall leaves no files and refuses to delete work unasked", func(t *testing.T) {
		id := w.show("box").ID
		session := strings.TrimSpace(w.must("fleet", "exec", "--detach", "box", "--", "sleep", "1000"))
		w.fails(9, "1 session is running", "uninstall", "box", "--yes")
		path := strings.TrimSpace(w.must("fleet", "workspace", "create", "box", "work"))
		w.sh(h, "dana", "mkdir "+path+"/closed && touch "+path+"/closed/mine && chmod 500 "+path+"/closed")
		w.must("fleet", "stop", "box") // fleet must count sessions and workspaces even if the agent does not run
		w.fails(9, "1 workspace is on the machine, and 1 session is running", "uninstall", "box", "--yes")
		w.must("fleet", "start", "box")
		w.sh(h, "dana", "test -e "+path+"/closed/mine")
		w.must("fleet", "kill", "box", session)
		w.fails(9, "--accept-lost-work", "uninstall", "box")
		w.must("fleet", "uninstall", "box", "--accept-lost-work")
		w.nothing(h, "root", "find /home/dana /etc /var/lib /run \\( -name '*fleet-agent*' -o -name 'agentd*' \\) 2>/dev/null; pgrep -a agentd || true; ls -d /home/dana/.local/share/fleet-agent/* /run/user/*/fleet-agent* 2>/dev/null || true")
		w.fails(5, "deleted", "show", id)
		if n := len(w.machines()); n != 0 {
			t.Errorf("the plane has %d machines, want none", n)
		}

		// R23: after its machine was deleted, the account can be admitted again, under a new machine ID.
		if doc := w.install(h, "dana", "box"); doc.Machine.ID == id {
			t.Error("the ID of a deleted machine was reused")
		}
	})

	t.Run("uninstall deletes the record of a machine whose files are gone", func(t *testing.T) {
		w.must("fleet", "stop", "box")
		w.nothing(h, "dana", "pgrep -x agentd") // wait for the exit, because the agent writes files until then
		w.sh(h, "dana", "rm -rf "+dataGlob)     // the guard deletes some of the files after the exit
		w.must("fleet", "uninstall", "box")
		if n := len(w.machines()); n != 0 {
			t.Errorf("the plane has %d machines, want none", n)
		}
	})
	w.must("fleet", "audit", "verify")
}
