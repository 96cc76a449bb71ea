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

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/wire"
)

// startDepot runs fleet depot serve. It returns the arguments of the command that the depot prints.
func (w *world) startDepot() (use []string, stop func()) {
	w.t.Helper()
	listen := w.lab.PlaneAddr() + ":8444"
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*hangAfter)
	cmd := w.cmd(ctx, "fleet", "depot", "serve", "--data", w.dir+"/depot", "--listen", listen, "--url", "https://"+listen, "--signers", w.lab.KeyPath()+".pub")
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
	w.must("fleet", "wait", name, "--for", "ready", "--timeout", "1m")
	w.must("fleet", "run", name, "--", "true")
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
	w.fails(7, "see fleet help depot", "run", "kiosk", "--id", "before", "--", "sh", "-c", "echo left behind; exit 7")
	w.fails(5, "see fleet help depot", "order", "output", "before")
	use, stop := w.startDepot()
	w.fails(9, "does not match the pin", "depot", "use", use[2], "--pin", w.pin)
	w.fails(5, "no depot is chosen", "depot", "show")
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
	t.Run("further order", func(t *testing.T) {
		w := w.as(t)
		var order wire.OrderRecord
		if err := json.Unmarshal([]byte(w.must("fleet", "order", "show", "kiosk/before", "--json")), &order); err != nil {
			t.Fatal(err)
		}
		if out := w.must("fleet", "run", "kiosk", "--", "sh", "-c", `"$FLEET_AGENTD" output `+order.ID); out != "left behind\n" {
			t.Errorf("want the output of the order without a depot, got %q", out)
		}
	})
	t.Run("depot down and reboot", func(t *testing.T) {
		w := w.as(t)
		w.must("fleet", "run", "kiosk", "--id", "later", "--detach", "--", "sh", "-c", "until rm go 2>/dev/null; do sleep 0.1; done; echo survived")
		stop()
		w.sh(h, "dana", "touch go")
		w.must("fleet", "order", "wait", "later")
		w.fails(4, "the output of this batch stays on the machines", "run", "kiosk", "--", "sh", "-c", "exit 4")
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
	t.Run("unit", func(t *testing.T) { w.as(t).startsDepotUnit(h) })
	w.wantNowhere("confidential", w.dir+"/plane", w.dir+"/depot")
	w.must("fleet", "depot", "forget")
	w.fails(5, "no depot is chosen", "depot", "show")
}
