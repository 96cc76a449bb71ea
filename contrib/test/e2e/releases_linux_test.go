//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/core/workstation/release/planner"
)

func TestReleasesGuideWorks(t *testing.T) { // R51, R53
	t.Parallel()
	w := newWorld(t)
	use, _ := w.startDepot()
	w.must("fleet", use...)
	w.followsReleasesGuide(w.dir + "/depot")
}

func TestReleasesGuideWorksWithBucket(t *testing.T) { // R51, R53
	tier.BeforeRelease(t)
	t.Parallel()
	w := newWorldWithBucket(t)
	w.followsReleasesGuide(w.dir + "/s3")
}

// shops has the machines and the people of the guide. No computer has a link to a machine.
type shops struct {
	*world // the computer of dana, who starts the team
	mo, ci *computer
	page   string
	// Each machine is the account with its name. Only kiosk-2 is on "far".
	near, far *lab.Host
}

func (w *world) followsReleasesGuide(depotDir string) {
	s := w.openShops()
	s.build("v1", 0)
	s.types(w, "Publish a version", 0)
	s.types(w, "See who has it", 0)
	s.wantTill("kiosk-1", "v1")
	s.wantTill("kiosk-2", "v1")

	s.publishesWhileKioskSleeps()
	s.admitsWithoutFirstPerson()
	s.planeMovesNothing()
	s.goesBack()

	s.types(s.mo.world, "Forget a release", 0)
	s.mo.fails(5, "no release", "release", "ls", "till")
	w.poll("the machines to forget the release", func() error {
		if out := s.mo.must("fleet", "ls", "--release", "till", "--jsonl"); out != "" {
			return fmt.Errorf("these have it: %s", out)
		}
		return nil
	})
	s.wantTill("kiosk-3", "v4", "v5", "v4")
	if kept := strings.Fields(w.sh(s.near, "kiosk-3", "ls -d ~/till/version.*")); len(kept) != 2 {
		w.t.Errorf("deploy.sh kept %v, want the current and the previous version", kept)
	}
	w.wantNowhere("secret of", w.dir+"/plane", depotDir)
}

func (w *world) openShops() *shops {
	page, err := os.ReadFile("../../../docs/guides/releases.md")
	if err != nil {
		w.t.Fatal(err)
	}

	s := &shops{world: w, mo: w.newComputer("mo"), ci: w.newComputer("ci"), page: string(page)}
	const activate = `ln -sfn "$new" current`
	s.page = strings.Replace(s.page, activate, `cat "$new/till" >>installed; `+activate, 1) // for wantTill, because the script prunes
	s.near = w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "kiosk-1"}, {Name: "kiosk-3"}, {Name: "office"}}})
	s.far = w.host(lab.HostSpec{Name: "far", Accounts: []lab.Account{{Name: "kiosk-2"}}})
	w.must("fleet", "team", "init", w.dir+"/team")
	w.must("fleet", "team", "add", "mo", "--key", s.mo.key+".pub", "--invite", w.dir+"/mo.invite")
	s.mo.must("fleet", "team", "use", w.dir+"/team", "--invite-file", w.dir+"/mo.invite")
	w.must("fleet", "artifact", "bundle", "--arch", runtime.GOARCH, "--out", w.dir+"/fleet-join.sh")
	w.must("fleet", "admit", "kiosk-1", "kiosk-2", "--label", "role=kiosk", "--out", w.dir+"/admissions")
	w.must("fleet", "admit", "office", "--out", w.dir+"/admissions")
	for _, name := range []string{"kiosk-1", "kiosk-2", "office"} {
		s.joins(name)
	}

	w.must("fleet", "wait", "--all", "--for", "ready", "--timeout", longTimeout)
	w.sys("sh", "-c", `cd "$0"; cp ci/.ssh/id_ed25519.pub ci.pub; mkdir secrets; for n in 1 2 3 4; do echo "secret of kiosk-$n" >secrets/kiosk-$n; done`, w.dir)
	return s
}

func (s *shops) hostOf(name string) *lab.Host {
	if name == "kiosk-2" {
		return s.far
	}
	return s.near
}

func (s *shops) joins(name string) {
	s.t.Helper()
	h := s.hostOf(name)
	if err := h.Put(name, s.dir+"/fleet-join.sh", "fleet-join.sh", 0o600); err != nil {
		s.t.Fatal(err)
	}
	console{s.world, h, name, dataGlob}.getsAdmission(name)
	s.sh(h, name, "cd; sh fleet-join.sh --admission "+name+".admission")
}

// build writes the directory "build", whose program ends with the given exit code.
func (s *shops) build(version string, exit int) {
	s.saveScript("till", fmt.Sprintf("#!/bin/sh\n# %s\nexit %d\n", version, exit))
	s.sys("sh", "-c", `cd "$0"; chmod +x till; mkdir -p build; mv till build/`, s.dir)
}

// types runs the scripts of sectionRuns on one computer, and returns their output. The last command of each must end
// with "exit". If a machine is away, fleet returns 8, which counts as 0.
func (s *shops) types(on *world, heading string, exit int) (said string) {
	s.t.Helper()
	const tolerant = `fleet() { command fleet "$@" || { code=$?; [ $code = 8 ] || return $code; }; }` + "\n"
	system := *on
	system.bin = "/bin"

	runs := s.sectionRuns(s.page, heading)
	if exit != 0 { // publishing a failed version again is a new attempt to install it
		runs = runs[:1]
	}

	for i, typed := range runs {
		if exit == 0 { // a good version must not fail because the computer is busy, and needs no soak
			typed = strings.ReplaceAll(typed, "--within 30s", "--soak 0 --within "+longTimeout)
		}
		r := system.run("sh", "-euc", "cd "+s.dir+"\n"+tolerant+typed)
		if r.exit != exit {
			s.t.Fatalf("%s, run %d: want exit %d: %s", heading, i+1, exit, r)
		}
		s.t.Logf("%s, run %d:\n%s%s", heading, i+1, r.out, r.err)
		said += r.out + r.err
	}

	return said
}

func (s *shops) till() planner.Summary {
	s.t.Helper()
	var doc struct{ Releases []planner.Summary }
	if err := json.Unmarshal([]byte(s.mo.must("fleet", "release", "ls", "till", "--json")), &doc); err != nil || len(doc.Releases) != 1 {
		s.t.Fatalf("json.Unmarshal: got doc %v, error %v; want 1 entry in doc.Releases and no error", doc, err)
	}
	return doc.Releases[0]
}

func (s *shops) awaitTill(good string, counts planner.Counts) {
	s.t.Helper()
	s.poll("the release", func() error {
		if got := s.till(); got.LatestGood == nil || got.LatestGood.Version != good || got.Counts != counts {
			return fmt.Errorf("want %s and %+v: %s", good, counts, s.mo.must("fleet", "release", "ls", "till"))
		}
		return nil
	})
}

// wantTill waits until a machine has installed exactly these versions, and runs the last of them with its own secret.
func (s *shops) wantTill(name string, versions ...string) {
	s.t.Helper()
	want := slices.Concat(slices.Sorted(slices.Values(versions)), []string{"now", versions[len(versions)-1], "secret", "of", name})
	s.poll("the program of "+name, func() error {
		got := s.sh(s.hostOf(name), name,
			`cd ~/till && { sed -n 's/^# //p' installed | sort; echo now; sed -n 's/^# //p' current/till; cat current/secret; }; true`)
		if !slices.Equal(strings.Fields(got), want) {
			return fmt.Errorf("want %q, got %q", want, got)
		}
		return nil
	})
}

func (s *shops) jobPublishes(version string, programExit, exit int) string {
	s.t.Helper()
	s.build(version, programExit)
	job := *s.ci.world
	job.env = append(slices.Clone(job.env), "VERSION="+version)
	return s.types(&job, "Publish from the job", exit)
}

func (s *shops) letsJobPublish() {
	s.types(s.world, "Let CI publish", 0)
	s.ci.env = append(s.ci.env, "FLEET_TEAM="+s.dir+"/team", "FLEET_INVITE_FILE="+s.dir+"/ci.invite", "FLEET_SIGN_KEY="+s.ci.key)
}

func (s *shops) publishesWhileKioskSleeps() {
	s.awaitTill("v1", planner.Counts{Current: 2})
	s.letsJobPublish()
	if err := s.far.PowerOff(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
	s.must("fleet", "wait", "kiosk-2", "--for", "absent", "--timeout", longTimeout)

	s.jobPublishes("v2", 0, 0)
	s.ci.showsSoon("till=v2", "release", "ls")
	s.awaitTill("v2", planner.Counts{Current: 1, Behind: 1})
	s.ci.showsSoon("v2", "ls", "--count-by", "release.till")
	if out := s.jobPublishes("v3", 1, 3); !strings.Contains(out, "till=v3 has failed; machines that come online or join later get v2") {
		s.t.Errorf("the job does not learn what has become of v3: %s", out)
	}
	s.wantTill("kiosk-1", "v1", "v3", "v2")
	s.jobPublishes("v4", 0, 0)
	s.awaitTill("v4", planner.Counts{Current: 1, Behind: 1})

	s.ci.fails(9, "cannot publish", "run", "-l", "role=kiosk", "--release", "till=v5", "--", "id")
	s.ci.fails(9, "cannot publish", "run", "-l", "role=kiosk", "--release", "other=v1", "--script", s.dir+"/deploy.sh")
	s.ci.fails(9, "cannot read the release without the team's key", "release", "back", "till")

	if err := s.far.Start(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
	s.awaitTill("v4", planner.Counts{Current: 2})
	s.wantTill("kiosk-2", "v1", "v4")
}

func (s *shops) admitsWithoutFirstPerson() {
	for _, name := range []string{"home", "secrets", "build"} {
		if _, err := os.Stat(s.dir + "/" + name); err != nil || rmtree.Remove(s.dir+"/"+name) != nil {
			s.t.Fatal("cannot remove", name, err)
		}
	}
	if out := s.types(s.mo.world, "Add a machine", 0); !strings.Contains(out, "queued till=v4 for kiosk-3, until ") {
		s.t.Errorf("fleet admit does not name the order: %s", out)
	}
	s.joins("kiosk-3")
	s.wantTill("kiosk-3", "v4")
	s.awaitTill("v4", planner.Counts{Current: 3})

	s.jobPublishes("v5", 0, 0) // no member has seen the machine's own address yet
	s.awaitTill("v5", planner.Counts{Current: 3})
}

// planeMovesNothing gives the office a kiosk's label and name, but only at the plane.
func (s *shops) planeMovesNothing() {
	office := s.mo.show("office").ID
	withoutTeam := s.newComputer("other")
	withoutTeam.must("fleet", "login", s.url, "--ca-pin", s.pin, "--key", s.lab.KeyPath())
	withoutTeam.must("fleet", "label", office, "role=kiosk")
	withoutTeam.must("fleet", "rename", office, "kiosk-4")
	if out := s.types(s.mo.world, "Catch up", 0); strings.Contains(out, "till") {
		s.t.Errorf("fleet release sync has found something to do: %s", out)
	}
	own := strings.TrimSpace(s.sh(s.near, "kiosk-3", "~/.local/share/fleet-agent/*/current/agentd id --audience"))
	s.sys("grep", "-rqF", own, s.dir+"/team") // so the sync could seal the entry for it
}

func (s *shops) goesBack() {
	s.types(s.mo.world, "Roll back", 0)
	s.awaitTill("v4", planner.Counts{Current: 3})
	s.wantTill("kiosk-2", "v1", "v4", "v5", "v4")
	s.nothing(s.near, "office", "ls -d ~/till 2>/dev/null || true")
}
