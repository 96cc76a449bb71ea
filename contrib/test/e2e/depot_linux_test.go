//go:build integration

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/fakeproxy"
	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// startTeam adds what fleet setup creates besides the plane: a depot and a team.
func (w *world) startTeam() {
	w.t.Helper()
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")
}

// startDepot runs fleet depot serve. It returns the arguments of the command that the depot prints.
func (w *world) startDepot(moreKeyFiles ...string) (use []string, stop func()) {
	w.t.Helper()
	signers := w.lab.KeyPath() + ".pub"
	if len(moreKeyFiles) > 0 {
		all := w.dir + "/depot-signers"
		w.sys("sh", append([]string{"-c", `cat "$@" >"$0"`, all, signers}, moreKeyFiles...)...)
		signers = all
	}

	listen := w.lab.PlaneAddr() + ":8444"
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*hangAfter)
	cmd := w.cmd(ctx, "fleet", "depot", "serve", "--data", w.dir+"/depot", "--listen", listen, "--url", "https://"+listen, "--signers", signers)
	cmd.Stderr = w.log

	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}

	stop = func() {
		cancel()
		cmd.Wait()
	}
	w.t.Cleanup(stop)

	for lines := bufio.NewScanner(out); err == nil && lines.Scan(); {
		if args, found := strings.CutPrefix(lines.Text(), "  fleet "); found {
			return strings.Fields(args), stop
		}
	}

	w.t.Fatalf("the depot has not started: %v: %s", err, w.log)
	return nil, nil
}

// hostWithoutLink returns a machine for which fleet has an address for orders, but no SSH destination.
func (w *world) hostWithoutLink(name string) *lab.Host {
	w.t.Helper()
	h := w.host(lab.HostSpec{Name: name})
	w.install(h, "dana", name)
	w.must("fleet", "wait", name, "--for", "ready", "--timeout", longTimeout)
	w.must("fleet", "run", name, "--", "true")

	// The machine reaches the built-in depot only through its proxy.
	w.input(fakeproxy.Start(w.t, "http", w.lab.PlaneAddr()).URL, "fleet", "proxy", "set", name, "--proxy-file", "-")
	if err := w.lab.RefusePorts(w.t.Context(), h, 8444); err != nil {
		w.t.Fatal(err)
	}

	w.must("fleet", "host", "unlink", name)
	return h
}

// wantNowhere searches the log and the directories for a text.
func (w *world) wantNowhere(text string, dirs ...string) {
	w.t.Helper()
	if strings.Contains(w.log.String(), text) {
		w.t.Errorf("the log contains %q", text)
	}

	for _, dir := range dirs {
		searched := 0
		filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return nil
			}
			searched++
			if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(text)) {
				w.t.Errorf("%s contains %q", path, text)
			}
			return nil
		})

		if searched < 3 {
			w.t.Errorf("%s has only %d files", dir, searched)
		}
	}
}

// followsThroughDepot checks that fleet run prints a line before its order ends.
func (w *world) followsThroughDepot(h *lab.Host) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), hangAfter)
	defer cancel()

	cmd := w.cmd(ctx, "fleet", "run", "kiosk", "--", "sh", "-c", "echo early; until rm go 2>/dev/null; do sleep 0.1; done; echo late")
	out, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		w.t.Fatal("cannot start fleet run:", err)
	}

	lines := bufio.NewReader(out)
	first, _ := lines.ReadString('\n')
	w.sh(h, "dana", "touch go")

	second, _ := lines.ReadString('\n')
	if err := cmd.Wait(); err != nil || first+second != "early\nlate\n" {
		w.t.Errorf("want two lines, got %q, %v", first+second, err)
	}
}

func (w *world) order(name string) (o wire.OrderRecord) {
	w.t.Helper()
	if err := json.Unmarshal([]byte(w.must("fleet", "order", "show", name, "--json")), &o); err != nil {
		w.t.Fatal(err)
	}
	return o
}

func (w *world) wantFile(name, content string) {
	w.t.Helper()
	if got, err := os.ReadFile(filepath.Join(w.dir, name)); string(got) != content {
		w.t.Errorf("%s: want %d bytes, got %.40q (%d bytes), %v", name, len(content), got, len(got), err)
	}
}

// carriesFiles sends a file of several objects to a script, and fetches what the script makes of it.
func (w *world) carriesFiles() {
	w.t.Helper()
	content := strings.Repeat("confidential file\n", 300_000)
	data := w.saveScript("data", content)
	script := w.saveScript("copy.sh", `mkdir result; cp "$FLEET_FILES/data" result/copy; ln -s /etc/passwd result/link; cat; exit 6`)
	args := []string{"run", "kiosk", "--id", "carry", "--file", data, "--fetch", "result", "--script", script, "-i"}
	for range 2 { // the repetition finds the same order
		if r := w.input("input\n", "fleet", args...); r.exit != 6 || r.out != "input\n" {
			w.t.Fatalf("want the input and the exit code of the script, got %s", r)
		}
	}
	r := w.run("fleet", "order", "output", "carry", "--to", w.dir+"/fetched")
	if r.exit != 0 || !strings.Contains(r.out+r.err, "1 file in") || !strings.Contains(r.err, "skipped: result/link") {
		w.t.Errorf("want one file and a skipped link, got %s", r)
	}
	w.wantFile("fetched/kiosk/result/copy", content)
	w.fails(2, "--to needs a directory", "order", "output", "carry", "--to", "")
	w.must("fleet", "order", "output", "carry", "--to", w.dir+"/fetched")
	w.saveScript("fetched/kiosk/result/copy", "edited")
	w.fails(3, "did not overwrite existing files", "order", "output", "carry", "--to", w.dir+"/fetched")

	w.fails(2, "--to needs --fetch", "run", "kiosk", "--to", w.dir+"/direct", "--", "true")
	w.fails(2, "--to cannot be used", append(args, "--to", w.dir+"/direct", "--detach")...)
	w.fails(2, "cannot create", append(args, "--to", data)...)
	for _, dir := range []string{"/direct", "/fetched"} {
		if r := w.input("input\n", "fleet", append(args, "--to", w.dir+dir)...); r.exit != 6 || r.out != "input\n" {
			w.t.Errorf("want the output and the exit code of the script with --to %s, got %s", dir, r)
		}
	}
	w.wantFile("direct/kiosk/result/copy", content)
	w.wantFile("fetched/kiosk/result/copy", "edited")

	w.fails(1, "cannot fetch", "run", "kiosk", "--id", "only", "--fetch", "nothing")
	w.fails(0, "cannot fetch", "run", "kiosk", "--id", "missing", "--fetch", "nothing", "--", "echo")
	w.shows("missing\nwarning: fetch_failed", "order", "ls", "--unresolved")
	w.shows("nothing to retry", "order", "retry", "missing")
	w.shows(`"orders": 1`, "order", "dismiss", "missing", "--json")
	w.fails(3, "could not pack any files", "run", "kiosk", "--id", "missing", "--fetch", "nothing", "--to", w.dir+"/missing", "--", "echo")
	w.fails(3, "could not pack any files", "order", "output", "kiosk/missing", "--to", w.dir+"/missing")
	w.fails(143, "timed_out", "run", "kiosk", "--id", "cut", "--timeout", "5s", "--fetch", "log", "--", "sh", "-c", "echo so far >log; sleep 600")
	w.must("fleet", "order", "output", "cut", "--to", w.dir+"/cut")
	w.wantFile("cut/kiosk/log", "so far\n")
}

func (w *world) retriesWithFiles(h *lab.Host) {
	w.t.Helper()
	const program = "#!/bin/sh\nchmod 500 .\ncat ~/ready\n"
	tool := w.saveScript("tool", program)
	if err := os.Chmod(tool, 0o700); err != nil {
		w.t.Fatal(err)
	}

	w.fails(1, "ready", "run", "kiosk", "--id", "tool", "--file", tool, "--", "./tool")
	w.sh(h, "dana", "echo yes >ready")
	w.saveScript("tool", "changed")
	w.fails(2, "have changed", "order", "retry", "tool")
	w.saveScript("tool", program)
	if out := w.must("fleet", "order", "retry", "tool", "--wait"); out != "yes\n" {
		w.t.Errorf("want the output of the tool, got %q", out)
	}

	w.nothing(h, "dana", "find . -name tool -o -name carry")
}

// startsDepotUnit follows the guide's steps for the service on a host.
func (w *world) startsDepotUnit(h *lab.Host) {
	w.t.Helper()
	for _, file := range []string{w.bin + "/depotd", "../../units/depotd.service", w.lab.KeyPath() + ".pub"} {
		if err := h.Put("dana", file, filepath.Base(file), 0o755); err != nil {
			w.t.Fatal(err)
		}
	}

	w.sh(h, "root", `set -e; cd ~dana
install depotd /usr/bin/
install -m 644 depotd.service /etc/systemd/system/
mkdir -m 755 /etc/fleet-depot
echo URL=https://depot.example.org:8444 >/etc/fleet-depot/settings
install -m 644 *.pub /etc/fleet-depot/signers
systemctl enable --now depotd`)

	w.poll("the command with the pin", func() error {
		if log := w.sh(h, "root", "journalctl -u depotd"); !strings.Contains(log, "fleet depot use https://depot.example.org:8444 --pin sha256:") {
			return errors.New(log)
		}
		return nil
	})
}

func TestDepotBringsOutputWithoutSSH(t *testing.T) { // R39
	t.Parallel()
	w := newWorld(t)
	h := w.hostWithoutLink("kiosk")
	w.fails(7, "fleet help depot", "run", "kiosk", "--id", "before", "--", "sh", "-c", "echo left behind; exit 7")
	w.fails(5, "fleet help depot", "order", "output", "before")
	w.fails(9, "require a depot", "run", "kiosk", "--fetch", "x", "--", "true")
	use, stop := w.startDepot()
	w.fails(9, "does not match the pin", "depot", "use", use[2], "--pin", w.pin)
	w.fails(5, "no depot is configured", "depot", "show")
	w.must("fleet", use...)

	t.Run("output", func(t *testing.T) {
		w := w.as(t)
		r := w.run("fleet", "run", "kiosk", "--id", "why", "--", "sh", "-c", "echo confidential-out; echo confidential-err >&2; exit 7")
		if r.exit != 7 || r.out != "confidential-out\n" || !strings.HasPrefix(r.err, "confidential-err\n") {
			t.Errorf("want the output and the exit code, got %s", r)
		}
		for _, order := range []string{"why", "kiosk/why"} {
			if out := w.must("fleet", "order", "output", order); out != r.out {
				t.Errorf("%s: want the same output, got %q", order, out)
			}
		}
	})

	t.Run("several objects", func(t *testing.T) {
		w := w.as(t)
		if out := w.must("fleet", "run", "kiosk", "--", "seq", "500000"); out != w.sh(h, "dana", "seq 500000") {
			t.Errorf("the output differs; it has %d bytes", len(out))
		}
	})

	t.Run("follow", func(t *testing.T) { w.as(t).followsThroughDepot(h) })
	t.Run("files", func(t *testing.T) { w.as(t).carriesFiles() })
	t.Run("files in a retry", func(t *testing.T) { w.as(t).retriesWithFiles(h) })

	t.Run("further order", func(t *testing.T) {
		w := w.as(t)
		order := w.order("kiosk/before")
		if out := w.must("fleet", "run", "kiosk", "--", "sh", "-c", `"$FLEET_AGENTD" output `+order.ID); out != "left behind\n" {
			t.Errorf("want the output of the order without a depot, got %q", out)
		}
	})

	t.Run("depot down and reboot", func(t *testing.T) {
		w := w.as(t)
		w.must("fleet", "run", "kiosk", "--id", "later", "--detach", "--fetch", "kept", "--", "sh", "-c",
			"until rm go 2>/dev/null; do sleep 0.1; done; echo survived | tee kept")
		stop()
		w.sh(h, "dana", "touch go")
		w.must("fleet", "order", "wait", "later")
		logged := w.cmd(t.Context(), "fleet", "run", "kiosk", "--", "sh", "-c", "exit 4")
		if out, _ := logged.CombinedOutput(); logged.ProcessState.ExitCode() != 4 || !strings.Contains(string(out), "output will stay on the machines") {
			t.Errorf("want a command whose output is a log to run, got %s: %s", logged.ProcessState, out)
		}
		w.fails(7, "nothing was submitted", "run", "kiosk", "--fetch", "x", "--", "true")
		w.fails(7, "nothing was submitted, because the output of kiosk", "run", "kiosk", "--id", "unsaved", "--", "echo", "data")
		w.fails(5, "", "order", "show", "unsaved")
		if err := errors.Join(h.PowerCut(t.Context()), h.Start(t.Context())); err != nil {
			t.Fatal(err)
		}
	})

	w.startDepot()
	w.poll("the output after the reboot", func() error {
		if r := w.run("fleet", "order", "output", "later"); r.out != "survived\n" || r.exit != 0 {
			return errors.New(r.String())
		}
		return nil
	})

	w.must("fleet", "order", "output", "later", "--to", w.dir+"/later")
	w.wantFile("later/kiosk/kept", "survived\n")
	t.Run("unit", func(t *testing.T) { w.as(t).startsDepotUnit(h) })
	w.wantNowhere("confidential", w.dir+"/plane", w.dir+"/depot")
	w.must("fleet", "depot", "forget")
	w.fails(5, "no depot is configured", "depot", "show")
}
