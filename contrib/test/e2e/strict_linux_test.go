//go:build integration

package e2e

import (
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// openPipe makes a named pipe, which stays open and empty, the standard input of a script.
const openPipe = `fifo=$(mktemp -u); mkfifo "$fifo"; exec <>"$fifo"; rm "$fifo"` + "\n"

// runScript runs a script in the world's directory.
func (w *world) runScript(script string) result {
	w.t.Helper()
	system := *w
	system.bin = "/bin"
	return system.run("sh", "-euc", "cd "+w.dir+"\n"+script)
}

// runsCIRecipes runs the commands of the jobs for GitHub and GitLab in docs/guides/scripts.md. Each job runs
// twice in one directory, and finds a different file there from its earlier run.
func (w *world) runsCIRecipes() {
	w.t.Helper()
	jobs := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllString(readMatching(w.t, "../../../docs/guides/scripts.md"), -1)
	if len(jobs) != 2 {
		w.t.Fatalf("the guide has %d jobs, want 2", len(jobs))
	}

	for _, job := range jobs {
		line := regexp.MustCompile(`rm -rf .*fleet run .*`).FindString(job)
		once := line + "\ngrep -x today fetched/moor/today.csv\necho yesterday >fetched/moor/today.csv\n"
		r := w.runScript(openPipe + once + once)
		if r.exit != 0 {
			w.t.Errorf("%s: got %s, want exit 0", job, r)
		}
	}
}

func TestStrictModeOnHost(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin", NoLinger: true}}})
	w.install(h, "dana", "box")
	w.startMux()
	w.must("fleet", "exec", "box", "--", "true") // the mux runs commands only over an open connection

	t.Run("the mux refuses unsent input", func(t *testing.T) {
		r := w.runScript(openPipe + "fleet exec box -- touch emptied")
		if r.exit != 2 || w.sh(h, "dana", "ls ~/emptied 2>/dev/null || true") != "" {
			t.Errorf("want a usage error before anything runs, got %s", r)
		}
		if r := w.runScript(openPipe + "fleet exec box -n -- true; echo data | fleet exec box -i -- cat"); r.out != "data\n" {
			t.Errorf("want the input back, got %s", r)
		}
	})

	w.env = append(slices.Clone(w.env), "FLEET_STRICT=1")
	t.Run("unusual streams lose nothing", func(t *testing.T) {
		unusualStreamsLoseNothing(t, w, "--no-mux")
		unusualStreamsLoseNothing(t, w, "--no-mux=false")
	})

	t.Run("one machine gives a list with strings", func(t *testing.T) {
		r := w.fails(3, "", "exec", "box", "--json", "--", "sh", "-c", `printf 'J\374rgen'; exit 8`)
		var doc struct {
			Results []struct {
				Stdout string
				Exact  []byte `json:"stdout_b64"`
			}
		}

		if err := json.Unmarshal([]byte(r.out), &doc); err != nil || len(doc.Results) != 1 {
			t.Fatalf("json.Unmarshal: got error %v, %v; want 1 entry in doc.Results and no error", err, r)
		}
		if got := doc.Results[0]; got.Stdout != "J\uFFFDrgen" || string(got.Exact) != "J\xfcrgen" {
			t.Errorf("got %+v", got)
		}
	})

	t.Run("a time limit exits 8", func(t *testing.T) {
		w.fails(8, "--timeout", "exec", "box", "--timeout", "1s", "--", "sleep", "600")
		w.fails(8, "--timeout", "exec", "--all", "--timeout", "1s", "--", "sleep", "600")
		r := w.runScript("head -c 128M /dev/urandom >big; fleet cp big box: --timeout 50ms")
		if r.exit != 8 || !strings.Contains(r.err, "did not finish within") {
			t.Errorf("want a timeout, got %s", r)
		}
		if r := w.runScript("echo small >big; fleet cp big box: --timeout " + longTimeout); r.exit != 0 {
			t.Errorf("want a copy, got %s", r)
		}
	})

	t.Run("a quiet success prints nothing", func(t *testing.T) {
		if r := w.run("fleet", "exec", "--all", "--quiet", "--", "true"); r != (result{}) {
			t.Errorf("got %s", r)
		}
		w.fails(3, "failed: box", "exec", "--all", "--quiet", "--", "false")
		if r := w.runScript("echo small >note; fleet cp -q --all note :note && fleet run -q -n --all -- true"); r != (result{}) {
			t.Errorf("want no output from cp -q and run -q, got %s", r)
		}
	})

	t.Run("a time limit covers a host that does not respond", func(t *testing.T) {
		w.must("fleet", "mux", "stop")
		if err := h.Suspend(); err != nil {
			t.Fatal(err)
		}
		defer h.Resume()
		w.fails(8, "the command was not started", "exec", "box", "--timeout", "1s", "--", "true")
	})

	t.Run("a token reports what it can see", func(t *testing.T) {
		w.must("fleet", "team", "init", "--git", w.dir+"/team")
		w.must("fleet", "team", "sync")
		w.must("fleet", "token", "add", "monitor", "--scope", "read", "--expires", "90d", "--out", w.dir+"/monitor.token")
		monitor := w.newComputer("monitor")
		monitor.env = append(monitor.env, "FLEET_PLANE="+w.url, "FLEET_CA_PIN="+w.pin, "FLEET_TOKEN_FILE="+w.dir+"/monitor.token")

		w.poll("the machine to report its team", func() error {
			if r := monitor.run("fleet", "overview", "--check"); !strings.Contains(r.out, "FLEET OK - nothing needs attention; a token cannot check") {
				return errors.New(r.String())
			}
			return nil
		})
	})

	t.Run("an agent that stops at logout fails the install", func(t *testing.T) {
		w.sh(h, "root", `mkdir -p /etc/polkit-1/rules.d; echo 'polkit.addRule(function() { return polkit.Result.NO; });' >/etc/polkit-1/rules.d/00-no.rules
systemctl try-restart polkit 2>/dev/null || true`)
		install := w.installArgs(h, "erin", "fragile")
		w.fails(9, "enable-linger erin", install...)
		w.fails(0, "enable-linger erin", append(install, "--strict=false")...)
		r := w.fails(3, "", append(install, "--json")...)
		var doc wire.Results
		if err := json.Unmarshal([]byte(r.out), &doc); err != nil || len(doc.Results) != 1 || doc.Results[0].Error.Code != wire.CodeLingerDisabled {
			t.Errorf("want one result with the code %s, got %s", wire.CodeLingerDisabled, r)
		}
	})
}
