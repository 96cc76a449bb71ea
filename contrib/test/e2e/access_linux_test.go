//go:build integration

package e2e

import (
	"os"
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
	w.collectsEachDaysFile(h)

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

// collectsEachDaysFile runs the script of docs/guides/scripts.md for a machine that is away for three days.
func (w *world) collectsEachDaysFile(h *lab.Host) {
	w.sh(h, "root", "mkdir -p /srv/data; cd /srv/data; for day in 1 2 3 4; do echo day $day >$day.csv; done; ln -s /etc/passwd out; chmod -R a+rX .")
	pull := w.newJob("pull", "--allow-fetch", "/srv/data", "--allow-fetch", "/home")
	pull.typesSection(readMatching(w.t, "../../../docs/guides/scripts.md"), "Collect each day's file")
	w.must("fleet", "stop", "moor")
	pull.collects("1 2 3")
	w.must("fleet", "start", "moor")
	w.must("fleet", "wait", "moor", "--for", "ready", "--timeout", longTimeout)
	pull.collects("4 late")
	w.shows("order retry", "overview")
	w.sh(h, "root", "echo day late >/srv/data/late.csv; chmod a+r /srv/data/late.csv")
	pull.collects("4")
	for _, day := range []string{"1", "2", "3", "4", "late"} {
		w.wantFile("data/moor/"+day+".csv", "day "+day+"\n")
	}
	if pending, err := os.ReadDir(w.dir + "/pending"); len(pending) > 0 || err != nil {
		w.t.Errorf("these days are still pending: %v, %v", pending, err)
	}

	pull.fails(3, "files were deleted", "order", "output", "data-1", "--to", w.dir+"/again")
	pull.says("no fetched files", "order", "free", "data-late")
	pull.says("freed", "order", "free", "data-late", "--output")
	pull.says("no fetched files or output", "order", "free", "data-late", "--output")

	// A night on which the plane was down leaves a pending day without a batch. A successful night prints nothing.
	w.sh(h, "root", "cd /srv/data; for day in outage next quiet; do echo day $day >$day.csv; done; chmod a+r *.csv")
	pull.runScript("touch pending/data-outage; sh -e collect.sh next")
	w.wantFile("data/moor/outage.csv", "day outage\n")
	if r := pull.runScript("sh -e collect.sh quiet"); r != (result{}) {
		w.t.Errorf("cron would send mail: %s", r)
	}
	w.wantFile("data/moor/quiet.csv", "day quiet\n")

	// An offline machine neither keeps the other's file in the depot, nor causes a second download.
	w.must("fleet", "label", "fen", "site=moor")
	w.must("fleet", "stop", "fen")
	w.sh(h, "root", "echo day 5 >/srv/data/5.csv; chmod a+r /srv/data/5.csv")
	pull.collects("5")
	w.wantFile("data/moor/5.csv", "day 5\n")
	pull.says("no fetched files", "order", "free", "moor/data-5")
	if r := pull.runScript("sh collect.sh 5"); !strings.Contains(r.out, "data-5 is incomplete") || strings.Contains(r.out+r.err, "deleted") {
		w.t.Errorf("want the day to stay pending without another download, got %s", r)
	}
	w.wantFile("pending/data-5", "") // a write would postpone the day's expiry
	pull.must("fleet", "order", "cancel", "data-5")
	w.must("fleet", "start", "fen")
	w.must("fleet", "label", "fen", "site-")

	w.sh(h, "root", "echo today >/srv/data/today.csv; chmod a+r /srv/data/today.csv")
	pull.runsCIRecipes()

	pull.fails(3, "not_allowed", "run", "fen", "--fetch", "/etc/passwd")
	pull.fails(3, "not_allowed", "run", "fen", "--fetch", "/srv/data/1.csv", "--", "id")
	pull.fails(1, "agent's directory", "run", "moor", "--id", "out", "--fetch", "/srv/data/out", "--fetch", "/home/dana/.local/share/fleet-agent")
	pull.fails(3, "could not pack any files", "order", "output", "out", "--to", w.dir+"/out")
}

// collects runs the guide's script once for each of the days.
func (c *computer) collects(days string) {
	c.t.Log(c.runScript(openPipe + "for day in " + days + "; do sh collect.sh $day || true; done"))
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
