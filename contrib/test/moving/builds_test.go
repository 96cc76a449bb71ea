//go:build integration

package moving_test

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/wire"
)

// buildWorld has a team whose job sends builds, and a depot of 1 GiB.
type buildWorld struct {
	*world
	agents         map[string]*agent
	app, script    string
	patchesProgram string
}

func newBuildWorld(t testing.TB, machines ...string) *buildWorld {
	w := &buildWorld{world: newWorldOf(t, "planed", withoutBlockers(t, bin)), agents: map[string]*agent{}}
	w.app = w.root + "/app"
	w.script = w.root + "/deploy.sh"
	w.patchesProgram = filepath.Join(filepath.Dir(w.agentd), "fleet-plugins")
	for _, name := range machines {
		w.agents[name] = w.addressedAgent(name)
		w.agents[name].bindOwnProgram()
	}

	w.startDepotOf("1")
	w.must("fleet", "run", "--all", "--", "true") // fleet learns the machines' keys
	writeText(t, w.script, "#!/bin/sh\necho \"installed $(head -c 2 app)\"\n")
	newKey(t, w.root+"/ci")
	w.must("fleet", "team", "init", w.root+"/team")
	w.must("fleet", "team", "add", "ci", "--key", w.root+"/ci.pub", "--invite", w.root+"/ci.invite",
		"--allow-release", "till", "--allow-release", "menu", "--allow-files", "--allow-script", w.script)
	return w
}

// bindOwnProgram gives $FLEET_AGENTD this machine's directories, which an installed agentd finds by its own path.
func (a *agent) bindOwnProgram() {
	current := a.data + "/current"
	script := fmt.Sprintf("#!/bin/sh\nexec %q \"$@\" --data %q --runtime %q\n", a.w.agentd, a.data, a.run)
	if err := errors.Join(os.Remove(current), os.Mkdir(current, 0o700), programs.WriteExecutable(current+"/agentd", []byte(script))); err != nil {
		a.w.t.Fatal(err)
	}
}

// jobSends runs fleet run in a fresh container, and returns all that it prints.
func (w *buildWorld) jobSends(wantExit int, args ...string) string {
	w.t.Helper()
	home := must(os.MkdirTemp(w.root, "job"))
	job := []string{"HOME=" + home, "XDG_STATE_HOME=" + home, "FLEET_SIGN_KEY=" + w.root + "/ci", "FLEET_INVITE_FILE=" + w.root + "/ci.invite"}
	out, errOut, exit := w.run("", "/usr/bin/env", slices.Concat(job, []string{"fleet", "run", "--file", w.app, "--script", w.script}, args)...)
	if exit != wantExit {
		w.t.Fatalf("%v: exit %d: %s%s", args, exit, out, errOut)
	}
	return out + errOut
}

func (w *buildWorld) wantText(text, words string) {
	w.t.Helper()
	if !strings.Contains(text, words) {
		w.t.Errorf("want %q in: %s", words, text)
	}
}

func (w *buildWorld) buildPatcher() {
	if err := programs.Build(filepath.Dir(w.patchesProgram), nil, "fleet-plugins"); err != nil {
		w.t.Fatal(err)
	}
}

// lastDownload waits for the end of a machine's last order.
func (w *buildWorld) lastDownload(machine string) (last wire.OrderRecord) {
	w.t.Helper()
	w.poll("the order's end", func() error {
		var list struct{ Orders []wire.OrderRecord }
		if err := json.Unmarshal([]byte(w.must("fleet", "order", "ls", "--machine", machine, "--json")), &list); err != nil {
			w.t.Fatal(err)
		}
		last = slices.MaxFunc(list.Orders, func(a, b wire.OrderRecord) int { return a.SubmittedAt.Compare(b.SubmittedAt.Time) })
		if last.EndedAt == nil {
			return errorf("it is %s", last.State)
		}
		return nil
	})

	return last
}

// wantDownload checks the last order of a machine.
func (w *buildWorld) wantDownload(machine string, least, most int64) {
	w.t.Helper()
	last := w.lastDownload(machine)
	if d := last.DownloadedTotal; !last.Succeeded() || d == nil || d.ReceivedBytes < least || d.ReceivedBytes > most {
		w.t.Fatalf("%s: want a success with %d to %d bytes, got %+v", last.ID, least, most, d)
	}
	w.wantText(w.must("fleet", "order", "show", machine+"/"+last.ID), " for 201.7 kB")
}

func (w *buildWorld) keptArchives(machine string) []string {
	return must(filepath.Glob(w.agents[machine].data + "/release-files/till/" + strings.Repeat("?", 64)))
}

func TestMachinesDownloadOnlyWhatHasChanged(t *testing.T) { // R53
	t.Parallel()
	w := newBuildWorld(t, "pilot", "shop")
	w.buildPatcher()
	const whole, patch = 200_000, 5000
	content := make([]byte, whole)
	rand.Read(content)
	publish := func(version, machines string) string {
		t.Helper()
		writeText(t, w.app, version+string(content))
		out := w.jobSends(0, machines, "--release", "till="+version)
		w.wantText(out, "installed "+version)
		return out
	}
	publish("v1", "--all")
	w.wantDownload("shop", whole, 2*whole)
	publish("v2", "pilot")
	publish("v3", "pilot")
	w.wantDownload("pilot", 1, patch)
	if kept := w.keptArchives("pilot"); len(kept) != 2 {
		t.Errorf("the machine keeps %v", kept)
	}

	t.Log("a promotion has its own patch")
	w.must("fleet", "release", "promote", "till=v3", "--all")
	w.wantDownload("shop", 1, patch)

	t.Log("a rollback and a repetition download nothing")
	publish("v4", "--all")
	w.must("fleet", "release", "back", "till", "--yes")
	w.wantDownload("shop", 0, 0)
	w.must("fleet", "release", "sync", "till", "--again", "shop")
	w.wantDownload("shop", 0, 0)

	t.Log("damaged kept files, and a wrong result, cost only a download")
	for _, archive := range w.keptArchives("shop") {
		writeText(t, archive, "damaged")
	}
	os.Remove(w.patchesProgram)
	if err := programs.WriteExecutable(w.patchesProgram, []byte("#!/bin/sh\nexec /bin/cat \"$2\"\n")); err != nil {
		t.Fatal(err)
	}
	w.wantText(publish("v5", "--all"), "the patched archive does not match the one in the order")
	w.wantDownload("shop", whole, 2*whole)
	w.wantDownload("pilot", whole, 2*whole)

	w.must("fleet", "release", "rm", "till", "--yes")
	w.poll("the removal of the files", func() error {
		if kept := w.keptArchives("shop"); len(kept) > 0 {
			return errorf("the machine keeps %v", kept)
		}
		return nil
	})
}

func (w *buildWorld) buildOf(mib int64) {
	content := make([]byte, min(mib, 128)<<20)    // larger builds are refused unread
	mathrand.NewChaCha8([32]byte{}).Read(content) // zeros would take no space in the depot
	writeText(w.t, w.app, "ok"+string(content))
	if err := os.Truncate(w.app, mib<<20); err != nil {
		w.t.Fatal(err)
	}
}

// The job's share has 230 MiB for files.
func TestJobFreesItsShareOfDepot(t *testing.T) { // R52
	t.Parallel()
	w := newBuildWorld(t, "shop")
	w.buildOf(3000)
	w.wantText(w.jobSends(2, "shop"), "nothing was uploaded")
	w.buildOf(300)
	w.wantText(w.jobSends(9, "shop"), "nothing was uploaded")

	t.Log("spare versions of one release make room for another")
	w.buildOf(30)
	for _, version := range []string{"v1", "v2", "v3", "v4"} {
		w.jobSends(0, "shop", "--release", "till="+version)
	}
	w.buildOf(115)
	w.jobSends(0, "shop", "--release", "menu=v1")
	w.must("fleet", "release", "back", "till", "--yes")

	t.Log("replaced builds make room for the next")
	w.agents["shop"].stop()
	w.buildOf(20)
	for range 4 {
		w.jobSends(0, "shop", "--replaces", "app", "--detach")
	}
	overview, _, _ := w.run("", "fleet")
	w.wantText(overview, "of its share of the depot")
	w.wantText(w.must("fleet", "depot", "show"), "share   ci: ")
}

func TestFinishedOutputTakesOneBlock(t *testing.T) {
	t.Parallel()
	w := newWorldOf(t, "planed", withoutBlockers(t, bin))
	w.addressedAgent("box")
	w.startDepot()

	used := func() int64 {
		var doc struct{ Usage depot.Usage }
		if err := json.Unmarshal([]byte(w.must("fleet", "depot", "show", "--json")), &doc); err != nil {
			t.Fatal(err)
		}
		return doc.Usage.UsedBytes
	}

	before := used()
	const untilThirdPart = `until [ -e "$0"/slots/*/output.2 ]; do echo step; sleep 1; done; echo end`
	followed := w.must("fleet", "run", "box", "--id", "steps", "--", "sh", "-c", untilThirdPart, w.root+"/depot")

	w.poll("the replacement of the parts", func() error {
		if size := used() - before; size != depot.QuotaCost(0) {
			return errorf("the output counts as %d bytes", size)
		}
		return nil
	})

	if later := w.must("fleet", "order", "output", "steps"); later != followed || !strings.HasSuffix(later, "step\nend\n") {
		t.Errorf("got %q, and later %q", followed, later)
	}
}
