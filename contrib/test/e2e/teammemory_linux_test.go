//go:build integration

package e2e

import (
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

func TestTeamRemembersBatches(t *testing.T) { // R52
	t.Parallel()
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)
	mo := w.retriesForColleague(w.dir + "/depot")

	w.fails(7, "", "run", "kiosk", "--id", "given-up", "--file", w.saveScript("large", "x"), "--", "sh", "-c", "exit 7")
	mo.says("freed the batch's files", "order", "cancel", "--running", "given-up")
	mo.fails(5, "no longer has the files", "order", "retry", "given-up")

	later := w.saveScript("later", "the file of a cancelled batch")
	w.must("fleet", "run", "kiosk", "--id", "holiday", "--file", later, "--not-before", "1h", "--detach", "--", "cat", "later")
	mo.must("fleet", "order", "cancel", "holiday")
	w.must("fleet", "depot", "show") // frees what needs no retry
	mo.says("retry holiday --cancelled", "order", "retry", "holiday")
	mo.must("fleet", "order", "retry", "holiday", "--cancelled", "--not-before", "1s")
	mo.must("fleet", "order", "wait", "holiday", "--timeout", longTimeout)
	mo.says("the file of a cancelled batch", "order", "output", "kiosk/holiday")

	ci := w.newComputer("ci")
	allowed := w.saveScript("deploy.sh", "test -e ~/may-deploy")
	w.must("fleet", "team", "add", "ci", "--key", ci.key+".pub", "--allow-script", allowed, "--allow-files")
	w.must("fleet", "token", "add", "ci", "--scope", "order", "--scope", "read", "--expires", "1d", "--out", w.dir+"/ci.token")
	ci.env = append(ci.env, "FLEET_TEAM="+w.dir+"/team", "FLEET_TOKEN_FILE="+w.dir+"/ci.token", "FLEET_TEAM_PIN="+mo.status().Pin)
	w.must("fleet", "team", "sync")
	ci.fails(1, "", "run", "kiosk", "--id", "build", "--file", w.saveScript("build.txt", "v2"), "--script", allowed)
	ci.fails(125, "may not send", "run", "kiosk", "--id", "guarded", "--file", w.saveScript("os.py", ""), "--script", allowed)
	ci.fails(1, "", "run", "kiosk", "--id", "left", "--script", allowed)
	ci.fails(3, "not_allowed", "run", "kiosk", "--id", "beyond", "--", "id")
	if o := mo.order("ci:build"); o.Submitter != "dana" || o.By() != "token:ci" || o.SignerName != "ci" {
		t.Errorf("the job's order is by %s, signed by %s, in the batch of %s", o.By(), o.SignerName, o.Submitter)
	}
	mo.fails(9, "may not run this command", "order", "retry", "beyond")
	mo.must("fleet", "run", "kiosk", "--", "sh", "-c", "touch ~/may-deploy")
	mo.must("fleet", "order", "retry", "build", "--wait")
	mo.fails(125, "may not send", "order", "retry", "guarded", "--wait")

	w.must("fleet", "team", "rm", "ci")
	mo.says("since removed", "order", "show", "left")
	mo.fails(9, "the key was removed from the team", "order", "retry", "left")
}

func TestTeamRemembersBatchesInBucket(t *testing.T) { // R52
	t.Parallel()
	w := newWorldWithBucket(t)
	w.retriesForColleague(w.dir + "/s3")
}

// says runs fleet, which must succeed and print all the lines of "words".
func (c *computer) says(words string, args ...string) {
	c.t.Helper()
	r := c.run("fleet", args...)
	for want := range strings.SplitSeq(words, "\n") {
		if r.exit != 0 || !strings.Contains(r.out+r.err, want) {
			c.t.Errorf("fleet %s does not say %q: %s", strings.Join(args, " "), want, r)
		}
	}
}

// retriesForColleague starts a team, in which mo reads and repeats a batch of dana without her files. It returns his computer.
func (w *world) retriesForColleague(depotDir string) *computer {
	w.t.Helper()
	h := w.host(lab.HostSpec{Name: "kiosk"})
	mo := w.newComputer("mo")
	w.must("fleet", "team", "init", w.dir+"/team")
	w.must("fleet", "team", "add", "mo", "--key", mo.key+".pub", "--invite", w.dir+"/mo.invite")
	mo.must("fleet", "team", "use", w.dir+"/team", "--invite-file", w.dir+"/mo.invite")
	w.install(h, "dana", "kiosk", "--label", "role=kiosk")
	w.must("fleet", "wait", "kiosk", "--for", "ready", "--timeout", longTimeout)
	w.must("fleet", "team", "save")

	file := w.saveScript("prices.txt", "tea 3")
	script := w.saveScript("load.sh", "test -e ~/mended || exit 7\ncp \"$FLEET_FILES/prices.txt\" ~/prices; echo \"$PIN\" >> ~/prices")
	w.fails(7, "", "run", "-l", "role=kiosk", "--id", "prices", "--file", file, "--env", "PIN=confidential", "--script", script)
	if err := os.Remove(file); err != nil {
		w.t.Fatal(err)
	}
	mo.says("by dana (SHA256:\n-l role=kiosk\n--file prices.txt --env PIN\n| test -e ~/mended", "order", "show", "prices")
	mo.says("load.sh", "order", "ls", "--machine", "kiosk")
	if out := mo.must("fleet", "order", "show", "prices", "--json"); strings.Contains(out, "confidential") || strings.Contains(out, w.dir) {
		w.t.Errorf("the record has a value or a local path: %s", out)
	}

	w.sh(h, "dana", "touch ~/mended")
	mo.fails(2, "must set PIN", "order", "retry", "prices")
	mo.says("repeating what dana signed", "order", "retry", "prices", "--env", "PIN=confidential", "--wait")
	if got := strings.Join(strings.Fields(w.sh(h, "dana", "cat ~/prices")), ""); got != "tea3confidential" {
		w.t.Errorf("the retry has left %q", got)
	}
	if o := w.order("kiosk/prices"); !o.Succeeded() || o.Submitter != "dana" || o.By() != "mo" || o.SignerName != "mo" {
		w.t.Errorf("dana sees the retry as %+v", o)
	}
	w.wantNowhere("mended", depotDir, w.dir+"/plane")
	return mo
}
