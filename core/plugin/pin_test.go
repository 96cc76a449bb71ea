package plugin_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/plugins/sdk"
)

// scriptPlugin returns a plugin that only describes itself, and its pin. "build" makes its bytes differ.
func scriptPlugin(t *testing.T, kind sdk.Kind, name, build string) (plugin.Builds, plugin.Pin) {
	t.Helper()
	description := fmt.Sprintf(`{"schema":"fleet.plugin/v1","kind":%q,"name":%q,"version":"1.0.0","protocols":[%q]}`, kind, name, kind.Protocol())
	program := "#!/bin/sh\n# " + build + "\necho '" + description + "'\n"
	d, err := sdk.ParseDescription([]byte(description))
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(t.TempDir(), d.FileName())
	os.WriteFile(path, []byte(program), 0o600)
	return readOne(t, path), plugin.Pin{Description: d, SHA256ByPlatform: map[string]string{runtime.GOOS + "/" + runtime.GOARCH: hashOf(program)}}
}

func hashOf(program string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(program))) }

func readOne(t *testing.T, path string) plugin.Builds {
	t.Helper()
	plugins, _, err := plugin.ReadSources([]string{path})
	if err != nil {
		t.Fatal(err)
	}
	return plugins[0]
}

// pinned is a workstation in a team.
type pinned struct {
	*plugin.Catalog
	t   *testing.T
	dir string
}

func newPinned(t *testing.T) pinned {
	c, dir := home(t)
	return pinned{c, t, dir}
}

func (w pinned) follow(pins ...plugin.Pin) {
	w.UseTeam(plugin.Team{Pins: pins, Dir: filepath.Join(w.dir, "state", "team")})
}

func (w pinned) sync(pin plugin.Pin, builds plugin.Builds) {
	w.t.Helper()
	if _, err := w.InstallPinned(pin, builds); err != nil {
		w.t.Fatal(err)
	}
}

func (w pinned) installPrivately(builds plugin.Builds) {
	w.t.Helper()
	if _, _, err := w.Install(w.t.Context(), builds); err != nil {
		w.t.Fatal(err)
	}
}

// runs reports whether the workstation would start the pin's build.
func (w pinned) runs(pin plugin.Pin) bool {
	f, err := w.FindRunnable(pin.Description.Kind, pin.Description.Name)
	return err == nil && f.LockEntry.SHA256 == pin.SHA256ByPlatform[runtime.GOOS+"/"+runtime.GOARCH]
}

// ships returns the hashes of the builds that machines like this workstation get, with "missing" for one that it does not have.
func (w pinned) ships() (hashes string) {
	builds, _, _ := w.VendorBuildsFor(runtime.GOOS, runtime.GOARCH)
	for _, b := range builds {
		if program, err := w.ReadVerifiedBuild(b); err == nil {
			hashes += hashOf(string(program))
		} else {
			hashes += "missing"
		}
	}
	return hashes
}

func (w pinned) missing() int {
	pins, _ := w.MissingPins()
	return len(pins)
}

func TestPinnedBuildCountsOnlyAfterAgreementAndWhilePinned(t *testing.T) { // R40
	w := newPinned(t)
	builds, pin := scriptPlugin(t, sdk.KindProbe, "acme", "first")
	other, next := scriptPlugin(t, sdk.KindProbe, "acme", "second")
	w.follow(pin)
	if _, err := w.InstallPinned(pin, other); fault.CodeOf(err) != plugin.CodePinned {
		t.Errorf("another build: got %v", err)
	}
	if w.runs(pin) || w.ships() != "missing" || w.missing() != 1 {
		t.Error("the pin counts before the user has agreed")
	}

	w.sync(pin, builds)
	if !w.runs(pin) || w.ships() != pin.SHA256ByPlatform[runtime.GOOS+"/"+runtime.GOARCH] || w.missing() != 0 {
		t.Error("the pin does not count after the user has agreed")
	}

	w.follow(next)
	if w.runs(pin) || w.runs(next) || w.ships() != "missing" {
		t.Error("the agreement outlasts its pin")
	}

	wider := pin
	wider.Description.Commands = [][]string{{"sh", "-c", "*"}}
	w.follow(wider)
	if w.runs(wider) {
		t.Error("the agreement covers another description")
	}

	w.follow()
	if w.runs(pin) || w.ships() != "" {
		t.Error("an unpinned plugin still counts")
	}
	if names, err := w.RemoveUnpinned(); err != nil || fmt.Sprint(names) != "[probe-acme]" {
		t.Errorf("RemoveUnpinned: got %v, %v", names, err)
	}
}

func TestPinWinsOverPrivateBuild(t *testing.T) { // R40
	w := newPinned(t)
	builds, pin := scriptPlugin(t, sdk.KindProbe, "acme", "team")
	private, privatePin := scriptPlugin(t, sdk.KindProbe, "acme", "private")
	w.installPrivately(private)

	w.follow(pin)
	if w.ships() != "missing" {
		t.Error("machines get the private build")
	}

	w.sync(pin, builds)
	if !w.runs(pin) || w.ships() != pin.SHA256ByPlatform[runtime.GOOS+"/"+runtime.GOARCH] {
		t.Error("the private build wins")
	}

	w.follow(privatePin)
	if !w.runs(privatePin) || w.missing() != 0 {
		t.Error("a private copy of the pinned bytes needs a sync")
	}
}

func TestPinNeedsNoBuildForWorkstation(t *testing.T) {
	w := newPinned(t)
	_, pin := scriptPlugin(t, sdk.KindProbe, "acme", "")
	pin.SHA256ByPlatform = map[string]string{"linux/arm": hashOf(armHeader)}
	w.follow(pin)
	if w.ships() != "" {
		t.Error("the pin counts for a platform without a build")
	}

	w.sync(pin, readOne(t, writeBuild(t, armHeader)))
	builds, _, _ := w.VendorBuildsFor("linux", "arm")
	if program, err := w.ReadVerifiedBuild(builds[0]); string(program) != armHeader {
		t.Errorf("got %q, %v", program, err)
	}

	os.WriteFile(builds[0].Path, []byte("altered"), 0o644)
	if w.missing() != 1 {
		t.Error("a sync would not repair an altered build")
	}
}

func TestNewPinLeavesSyncedTransportWorking(t *testing.T) { // R40
	w := newPinned(t)
	builds, pin := scriptPlugin(t, sdk.KindTransport, "acme", "first")
	nextBuilds, next := scriptPlugin(t, sdk.KindTransport, "acme", "second")
	w.follow(pin)
	w.sync(pin, builds)

	w.follow(next)
	if !w.runs(pin) || w.missing() != 1 || w.ships() != "" {
		t.Error("an unsynced transport is in the way")
	}

	w.sync(next, nextBuilds)
	if !w.runs(next) || w.missing() != 0 {
		t.Error("the next transport does not replace the first")
	}
}

func TestPinCannotReplaceFirstPartyPlugin(t *testing.T) { // R40
	w := newPinned(t)
	withOwn(t, w.dir)
	builds, pin := scriptPlugin(t, sdk.KindProbe, "host", "")
	w.follow(pin)
	w.sync(pin, builds)
	if f, err := w.FindRunnable(sdk.KindProbe, "host"); err != nil || !f.IsBundled || w.ships() != "" {
		t.Errorf("got %+v, %v", f, err)
	}
}
