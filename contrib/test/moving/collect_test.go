//go:build integration

package moving_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/released"
	"fleet.example/fleet/core/protocol/wire"
)

// collectWorld has a job that collects the directory "data" from all machines into "copy".
type collectWorld struct {
	*buildWorld
	args []string
}

func newCollectWorld(t testing.TB, machines ...string) *collectWorld {
	w := &collectWorld{buildWorld: newBuildWorld(t, machines...)}
	w.args = []string{"fleet", "run", "-qn", "--all", "--fetch", w.root + "/data", "--to", w.root + "/copy", "--only-new"}
	w.must("/usr/bin/env", "mkdir", w.root+"/data")
	newKey(t, w.root+"/pull")
	w.must("fleet", "team", "add", "pull", "--key", w.root+"/pull.pub", "--invite", w.root+"/pull.invite", "--allow-fetch", w.root+"/data")
	return w
}

// collects runs the job in a fresh container, after a shell command. If words is empty, the job must print nothing.
func (w *collectWorld) collects(before string, wantExit int, words string) string {
	w.t.Helper()
	home := must(os.MkdirTemp(w.root, "job"))
	job := []string{"HOME=" + home, "XDG_STATE_HOME=" + home, "FLEET_SIGN_KEY=" + w.root + "/pull", "FLEET_INVITE_FILE=" + w.root + "/pull.invite"}
	out, errOut, exit := w.run("", "/usr/bin/env", slices.Concat(job, []string{"sh", "-ec", "cd " + w.root + "\n" + before + "\nexec \"$@\"", "sh"}, w.args)...)
	said := out + errOut
	if exit != wantExit || !strings.Contains(said, words) || (words == "" && said != "") {
		w.t.Fatalf("after %q: got exit %d and %q, want %d and %q", before, exit, said, wantExit, words)
	}
	return said
}

func (w *collectWorld) wantCopy(name, want string) {
	w.t.Helper()
	if got, err := os.ReadFile(w.root + "/copy/" + name); string(got) != want || err != nil {
		w.t.Errorf("%s: got %.40q, %v; want %.40q", name, got, err, want)
	}
}

func (w *collectWorld) archivesInDepot() []string {
	return must(filepath.Glob(w.root + "/depot/slots/*/fetched.[0-9]*"))
}

// uploadsBetweenRuns lets the machine miss a run, and then carry out that run's order.
func (w *collectWorld) uploadsBetweenRuns(name, change string) {
	w.t.Helper()
	w.agents[name].process.end(syscall.SIGTERM) // its last check-in says that it has stopped
	w.collects(change, 8, "")

	w.agents[name].start()
	w.poll("the upload", func() error {
		if open := w.must("fleet", "order", "ls", "--json"); regexp.MustCompile(`"(waiting|claimed|running)"`).MatchString(open) || len(w.archivesInDepot()) == 0 {
			return errors.New(open)
		}
		return nil
	})
}

func TestCollectingSurvivesFaults(t *testing.T) { // R62
	t.Parallel()
	w := newCollectWorld(t, "moor")
	w.collects("seq 5000 >data/log", 0, "")

	t.Log("files that the workstation cannot write stay in the depot")
	w.uploadsBetweenRuns("moor", "seq 300000 >data/brief")
	brief := readFile(t, w.root+"/data/brief")
	w.collects("rm data/brief; ulimit -f 1000", 3, "cannot save the files")
	w.collects("test ! -e copy/moor/data/brief", 0, "")
	w.wantCopy("moor/data/brief", brief)
	if left := w.archivesInDepot(); len(left) > 0 {
		t.Errorf("the depot still has %q", left)
	}

	t.Log("a lost or stuck result is reported once, and its files are fetched again")
	w.uploadsBetweenRuns("moor", "echo lost >data/lost; seq 2 700000 >data/stuck")
	stuck := readFile(t, w.root+"/data/stuck")
	var second string
	w.poll("the second piece", func() error {
		pieces := w.archivesInDepot()
		if len(pieces) < 2 {
			return errorf("the depot has %q", pieces)
		}
		second = pieces[1]
		return nil
	})
	w.collects("mv "+second+" piece; rm data/stuck", 8, "")

	state := w.root + "/copy/.fleet/state.json"
	anHourAgo := `"progress_at":"` + time.Now().Add(-time.Hour).Format(time.RFC3339) + `"`
	writeText(t, state, regexp.MustCompile(`"progress_at":"[^"]*"`).ReplaceAllString(readFile(t, state), anHourAgo))
	_, hint, _ := strings.Cut(w.collects("", 3, "has made no progress for"), "to see why: fleet ")
	w.must("fleet", strings.Fields(hint)...)
	w.wantCopy("moor/data/lost", "lost\n")
	w.collects("", 0, "")

	t.Log("it is still saved if it arrives after all")
	w.collects("mv piece "+second, 0, "")
	w.wantCopy("moor/data/stuck", stuck)

	t.Log("the files follow a renamed machine")
	w.must("fleet", "rename", "moor", "heath")
	w.collects("", 0, "")
	w.wantCopy("heath/data/brief", brief)

	t.Log("former copies are reported when they outgrow the data, but not on every run")
	w.collects("rm copy/heath/data/brief copy/heath/data/stuck data/log; echo short >data/log", 0, w.root+"/copy/.fleet/replaced")
	w.collects("echo other >data/log", 0, "")

	t.Log("a device's text cannot control the terminal")
	long := strings.Repeat("d/", 98)
	if said := w.collects("mkdir -p data/"+long+"d; touch 'data/"+long+"d/\x1b[2J'", 3, "levels deep"); strings.Contains(said, "\x1b") {
		t.Errorf("got %q", said)
	}
	w.collects("rm -r data/d", 0, "")

	t.Log("no hint suggests a retry")
	said := w.collects("mv data away", 3, "no such file")
	overview, _, _ := w.run("", "fleet", "overview")
	if strings.Contains(said+overview, "retry") || !strings.Contains(overview, "--only-new") {
		t.Errorf("got %s and %s", said, overview)
	}
	batch := regexp.MustCompile(`pull:` + wire.CollectPrefix + `\w+`).FindString(overview)
	w.fails(2, "run the original command again", "order", "retry", batch)
	w.collects("mv away data", 0, "")
	if overview, _, _ := w.run("", "fleet", "overview"); strings.Contains(overview, batch) {
		t.Errorf("a successful run did not resolve the failure: %s", overview)
	}

	t.Log("a new machine inherits the directory of a deleted one")
	writeText(t, state, regexp.MustCompile(`"machines":{"\w+"`).ReplaceAllString(readFile(t, state), `"machines":{"`+wire.NewMachineID()+`"`))
	w.collects("echo kept >copy/heath/mark", 0, "")
	w.wantCopy("heath/mark", "kept\n")
}

// The job's share has 230 MiB for files, and an unfinished upload cannot be freed.
func TestMachinesShareRoomInDepot(t *testing.T) { // R62
	t.Parallel()
	w := newCollectWorld(t, "moor", "fen")
	w.collects("", 0, "") // machines that have caught up must share it too
	w.collects("dd if=/dev/zero of=data/big bs=1048576 seek=109 count=1 2>/dev/null; echo small >data/small", 8, "")
	w.wantCopy("fen/data/small", "small\n")

	t.Log("a backlog that has not shrunk for two days is reported")
	state := w.root + "/copy/.fleet/state.json"
	writeText(t, state, regexp.MustCompile(`"bytes":\d+,"at":"[^"]*"`).ReplaceAllString(readFile(t, state), `"bytes":1,"grown":true,"at":"2020-01-01T00:00:00Z"`))
	w.collects("test ! -e copy/moor/data/big; test ! -e copy/fen/data/big; echo >data/more; "+
		"dd if=/dev/zero of=data/more bs=1048576 seek=109 count=1 2>/dev/null",
		3, "fen: it is not catching up")
	w.must("/usr/bin/env", "cmp", w.root+"/data/big", w.root+"/copy/moor/data/big")
	w.must("/usr/bin/env", "cmp", w.root+"/data/big", w.root+"/copy/fen/data/big")
}

func TestCollectingWorksWithPreviousRelease(t *testing.T) {
	t.Parallel()
	old := released.Latest.Need(t)
	for _, tc := range []struct{ name, planed, agentDir, firstFleet string }{
		{"agent", "planed", old.AgentDir, old.Fleet()},
		{"plane", old.Planed(), bin, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWorldOf(t, tc.planed, withoutBlockers(t, tc.agentDir))
			box := w.addressedAgent("box")
			w.startDepot()
			w.must("/usr/bin/env", "sh", "-ec", "cd "+w.root+`; mkdir data; seq 300 >data/a; seq 300 >data/b
				for db in m.db data/m.db; do
					sqlite3 $db '.dbconfig no_ckpt_on_close on' 'pragma journal_mode=wal' 'create table t(n)' 'insert into t values (42)'
				done
				touch -t 202001010000 m.db* data/*`)
			collect := []string{"run", "-n", "box", "--fetch", w.root + "/data", "--fetch", w.root + "/m.db", "--to", w.root + "/copy", "--only-new"}

			w.fleet = tc.firstFleet
			w.must("fleet", collect...)
			w.fleet = ""
			w.fails(0, "for 0 files", collect...)
			if tc.name != "agent" {
				return
			}

			t.Log("the first quiet run after the agent's update succeeds, and brings the named database's log")
			box.stop()
			w.agentd = withoutBlockers(t, bin)
			box.start()
			if out, errOut, exit := w.run("", "fleet", append(collect, "-q")...); exit != 0 || out+errOut != "" {
				t.Fatalf("got exit %d and %q", exit, out+errOut)
			}
			if got := w.must("/usr/bin/env", "sqlite3", w.root+"/copy/box/m.db", "select n from t"); got != "42\n" {
				t.Errorf("got the rows %q", got)
			}
		})
	}
}

func TestCollectingRunsCommandAndKeepsSourcesApart(t *testing.T) { // R62
	t.Parallel()
	w := newCollectWorld(t, "moor")
	collect := func(source string, more ...string) []string {
		return append([]string{"run", "-qn", "moor", "--fetch", w.root + source, "--to", w.root + "/copy", "--only-new"}, more...)
	}

	t.Log("a command makes a snapshot, and patterns leave files out")
	w.must("/usr/bin/env", "sqlite3", w.root+"/live.db", "create table t(n); insert into t values (42)")
	w.must("/usr/bin/env", "sh", "-ec", "cd "+w.root+"; mkdir -p data/cache blog/data; touch data/a.tmp data/cache/b; echo blog >blog/data/log")
	w.must("fleet", collect("/data", "--exclude", "*.tmp", "--exclude", "cache/", "--", "sqlite3", w.root+"/live.db", "VACUUM INTO '"+w.root+"/data/m.db'")...)
	w.wantText(w.must("/usr/bin/env", "sqlite3", w.root+"/copy/moor/data/m.db", "select n from t"), "42")
	if got := must(filepath.Glob(w.root + "/copy/moor/data/*")); len(got) != 1 {
		t.Errorf("got %q, want only the snapshot", got)
	}
	w.fails(7, "", collect("/data", "--", "sh", "-c", "exit 7")...)

	t.Log("a key that may only fetch runs nothing")
	plain := w.args
	w.args = slices.Concat(plain, []string{"--", "touch", w.root + "/ran"})
	w.collects("", 3, "not_allowed")
	w.args = plain

	t.Log("a command that fails between two runs is reported by the next, once")
	w.agents["moor"].process.end(syscall.SIGTERM)
	w.fails(8, "", collect("/data", "--", "false")...)
	w.agents["moor"].start()
	w.poll("the order", func() error {
		if open := w.must("fleet", "order", "ls", "--json"); regexp.MustCompile(`"(waiting|claimed|running)"`).MatchString(open) || len(w.archivesInDepot()) == 0 {
			return errors.New(open)
		}
		return nil
	})
	w.fails(3, "the command of order", collect("/data")...)
	w.must("fleet", collect("/data")...)

	t.Log("a second source needs --yes once")
	w.fails(3, "use another --to, or add --yes", collect("/blog/data")...)
	w.must("fleet", collect("/blog/data", "--yes")...)
	w.must("fleet", collect("/blog/data")...)
	w.wantCopy("moor/data/log", "blog\n")
}
