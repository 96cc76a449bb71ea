//go:build integration

package e2e

import (
	"errors"
	"runtime"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
)

// newJob adds a limited key to the team, and returns a computer that has only that key and its file.
func (w *world) newJob(name string, limits ...string) *computer {
	w.t.Helper()
	job := w.newComputer(name)
	invite := w.dir + "/" + name + ".invite"
	w.must("fleet", append([]string{"team", "add", name, "--key", job.key + ".pub", "--invite", invite}, limits...)...)
	job.env = append(job.env, "FLEET_SIGN_KEY="+job.key, "FLEET_INVITE_FILE="+invite)
	return job
}

func TestLimitedKeysHaveOnlyWhatTheyWereGiven(t *testing.T) { // R37, R46
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	w.install(h, "dana", "moor")
	w.install(w.host(lab.HostSpec{Name: "fen"}), "dana", "fen")
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", w.dir+"/team")
	w.must("fleet", "label", "moor", "site=moor")
	w.readsOutputOfJobOnNewDevice(h)
	w.collectsNewFiles(h)

	soon := time.Now().AddDate(0, 0, 7).Format(time.DateOnly)
	stu := w.newJob("stu", "--allow", "echo restarted", "--allow", "sleep 600", "--on", "site=moor", "--until", soon)
	w.must("fleet", "label", "fen", "site=moor")
	stu.says("restarted", "run", "moor", "--id", "restart", "--", "echo", "restarted")
	stu.fails(3, "not_allowed", "run", "fen", "--", "echo", "restarted")
	(&computer{world: w}).says("ending_keys", "overview", "--json")
	boss := w.newJob("boss", "--view")
	boss.says("restart", "order", "ls")
	if r := boss.run("fleet", "order", "output", "stu:restart"); r.exit == 0 || strings.Contains(r.out, "restarted") {
		t.Errorf("a viewer gets output: %s", r)
	}

	stu.must("fleet", "order", "submit", "moor", "--id", "long", "--", "sleep", "600")
	w.nothing(h, "dana", "pgrep -fx 'sleep 600' >/dev/null || echo not started")
	removal := w.run("fleet", "team", "rm", "stu")
	said := removal.out + removal.err
	if removal.exit != 0 || !strings.Contains(said, "fleet order cancel --running moor/long") ||
		!strings.Contains(said, "moor: removed stu") || strings.Contains(said, "fen: removed") {
		t.Errorf("want the running order, and a removal only on moor: %s", removal)
	}
	w.must("fleet", "order", "cancel", "--running", "moor/long")
	if r := stu.run("fleet", "ls"); r.exit == 0 {
		t.Errorf("a removed key reads states: %s", r)
	}
	w.endsAndKeepsWorkOfJob()
}

// endsAndKeepsWorkOfJob removes a job while a member's order with the job's version waits for the machine fen.
func (w *world) endsAndKeepsWorkOfJob() {
	script := w.saveScript("deploy.sh", "true")
	ci := w.newJob("ci", "--allow-script", script, "--allow-release", "till")
	w.must("fleet", "label", "moor", "role=kiosk")
	ci.must("fleet", "run", "-l", "role=kiosk", "--release", "till=v1", "--script", script, "--verify", script)
	w.must("fleet", "stop", "fen")
	w.must("fleet", "label", "fen", "role=kiosk")

	waits := func() bool {
		return strings.Contains(w.must("fleet", "order", "ls", "--machine", "fen", "--state", "waiting", "--json"), `"till"`)
	}
	if !waits() {
		w.t.Fatal("fen has no order for the job's version")
	}

	w.fails(8, "fleet release keep till", "team", "rm", "ci")
	if waits() {
		w.t.Error("the job's version still waits")
	}

	w.fails(8, "kept till=v1", "team", "rm", "ci", "--keep-releases")
	if !waits() {
		w.t.Error("the kept version has no order")
	}
}

// readsOutputOfJobOnNewDevice lets a job be the first to use an admitted device, so that only the job learns its key.
func (w *world) readsOutputOfJobOnNewDevice(h *lab.Host) {
	job := w.newJob("report", "--allow", "echo sales")
	w.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", w.dir+"/fleet-join.sh")
	w.joinWithoutSSH(h, "erin", "kiosk")
	job.says("sales", "run", "kiosk", "--id", "first", "--", "echo", "sales")
	w.shows("sales", "order", "output", "report:first")
	w.must("fleet", "delete", "kiosk")
}

// collectsNewFiles runs the command of docs/guides/scripts.md for a machine that is away for two runs.
func (w *world) collectsNewFiles(h *lab.Host) {
	w.sh(h, "root", "mkdir -p /srv/data; cd /srv/data; echo day 1 >1.csv; ln -s /etc/passwd out; chmod -R a+rX .")
	pull := w.newJob("pull", "--allow-fetch", "/srv/data", "--allow-fetch", "/home")
	guide := readMatching(w.t, "../../../docs/guides/scripts.md")
	if said := pull.typesSection(guide, "Collect new files"); said != "" {
		w.t.Errorf("cron would send mail: %s", said)
	}
	w.wantFile("data/moor/data/1.csv", "day 1\n")

	w.must("fleet", "stop", "moor")
	w.sh(h, "root", "cd /srv/data; echo more >>1.csv; echo day 2 >2.csv; chmod a+r *.csv")
	for _, script := range w.sectionRuns(guide, "Collect new files") {
		if r := pull.runScript(script); r != (result{exit: 8}) {
			w.t.Errorf("got %s, want a silent exit 8 for an absent machine", r)
		}
	}
	w.must("fleet", "start", "moor")
	w.must("fleet", "wait", "moor", "--for", "ready", "--timeout", longTimeout)
	w.poll("the machine to catch up", func() error {
		if r := pull.runScript(w.sectionRuns(guide, "Collect new files")[0]); r != (result{}) {
			return errors.New(r.String())
		}
		return nil
	})
	w.wantFile("data/moor/data/1.csv", "day 1\nmore\n")
	w.wantFile("data/moor/data/2.csv", "day 2\n")

	pull.fails(1, "cannot fetch", "run", "moor", "--id", "late", "--fetch", "/srv/data/late.csv")
	w.shows("order retry", "overview")
	w.sh(h, "root", "echo late >/srv/data/late.csv; chmod a+r /srv/data/late.csv")
	pull.must("fleet", "order", "retry", "late", "--wait")
	pull.must("fleet", "order", "output", "moor/late", "--to", w.dir+"/late")
	w.wantFile("late/moor/late.csv", "late\n")
	pull.says("freed", "order", "free", "moor/late")
	pull.fails(3, "files were deleted", "order", "output", "late", "--to", w.dir+"/again")
	pull.says("freed", "order", "free", "late")
	pull.says("no fetched files", "order", "free", "late")
	pull.says("freed", "order", "free", "late", "--output")
	pull.says("no fetched files or output", "order", "free", "late", "--output")

	w.sh(h, "root", "echo today >/srv/data/today.csv; chmod a+r /srv/data/today.csv")
	pull.runsCIRecipes()

	pull.fails(3, "not_allowed", "run", "fen", "--fetch", "/etc/passwd")
	pull.fails(3, "not_allowed", "run", "fen", "--fetch", "/srv/data/1.csv", "--", "id")
	pull.fails(1, "agent's directory", "run", "moor", "--id", "out", "--fetch", "/srv/data/out", "--fetch", "/home/dana/.local/share/fleet-agent")
	pull.fails(3, "could not pack any files", "order", "output", "out", "--to", w.dir+"/out")
}

func TestOldAgentRunsNothingForNewKindsOfKeys(t *testing.T) { // R7, R37
	t.Parallel()
	lab.Need(t)
	w := newWorld(t)
	w.env = append(w.env, "FLEET_UPDATES=never")
	old := w.withPrograms(released.Fourth.Need(t).Bin)
	old.install(w.host(lab.HostSpec{}), "dana", "web")

	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.must("fleet", "team", "init", "--git", w.dir+"/team")

	keys := map[string]string{}
	for name, limits := range map[string]string{"stu": "--allow true --on web", "pull": "--allow-fetch /etc", "boss": "--view"} {
		keys[name], _ = w.newKey(name)
		w.must("fleet", append([]string{"team", "add", name, "--key", keys[name] + ".pub"}, strings.Fields(limits)...)...)
	}

	w.must("fleet", "team", "sync")
	for _, key := range keys {
		w.fails(255, "not_allowed", "order", "submit", "web", "--wait", "--sign-key", key, "--", "true")
	}
	w.fails(255, "not_allowed", "order", "submit", "web", "--wait", "--sign-key", keys["pull"], "--fetch", "/etc/passwd")

	(&computer{world: w}).says("fleet update --or-order web", "team", "status")
	w.must("fleet", "team", "rm", "boss") // the agent and the depot have confirmed the next list
	w.must("fleet", "update", "web")
	w.must("fleet", "run", "web", "--sign-key", keys["stu"], "--", "true")
}
