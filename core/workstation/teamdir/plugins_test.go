package teamdir

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func pinOf(name, version string) PluginPin {
	return PluginPin{Name: name, Version: version, Description: `{"summary":"Größe \"prüfen\" \\"}`,
		SHA256ByPlatform: map[string]string{"linux/amd64": strings.Repeat("a", 64), "linux/arm": strings.Repeat("b", 64)}}
}

func (c *computer) pin(name, version string) {
	c.t.Helper()
	must(c.t, c.writer().PinPlugins([]PluginPin{pinOf(name, version)}))
	c.read()
}

// wantPins compares the pins with words such as "probe-acme=1".
func (c *computer) wantPins(want ...string) {
	c.t.Helper()
	var got []string
	for _, pin := range c.read().PluginPins() {
		got = append(got, pin.Name+"="+pin.Version)
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("%s has the pins %q, want %q", c.name, got, want)
	}
}

func TestPinsReachColleaguesAndMerge(t *testing.T) { // R40
	dana, ada, mo := newTeam(t)
	dana.pin("probe-acme", "1")
	ada.pin("service-acme", "2")
	mo.pull(dana)
	mo.pull(ada)
	mo.wantProblem("")
	mo.wantPins("probe-acme=1", "service-acme=2")

	got, _ := mo.read().PluginPin("probe-acme")
	want := pinOf("probe-acme", "1")
	if got.Description != want.Description || !maps.Equal(got.SHA256ByPlatform, want.SHA256ByPlatform) || mo.read().SignerName(got.Signer) != "dana" {
		t.Errorf("got %+v, want %+v signed by dana", got, want)
	}
}

func TestOnlyAdministratorPins(t *testing.T) { // R40, R46
	for name, attempt := range map[string]func(Writer) error{
		"pin":   func(w Writer) error { return w.PinPlugins([]PluginPin{pinOf("probe-acme", "9")}) },
		"unpin": func(w Writer) error { return w.UnpinPlugin("probe-acme") },
		"a pin beside a setting that members may change": func(w Writer) error {
			s := &settingsChange{ChangedParts: []string{partAuthorizedKeys}, PluginPins: []PluginPin{pinOf("probe-acme", "9")}}
			return w.writeChange(change{Header: w.nextHeader(), Settings: s})
		},
		"a machine's part": func(w Writer) error {
			m := machineChange{ChangedParts: []string{partPluginPrefix + "probe-acme"}, ID: web}
			return w.writeChange(change{Header: w.nextHeader(), Machines: []machineChange{m}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			dana, _, mo := newTeam(t)
			dana.pin("probe-acme", "1")
			mo.pull(dana)
			must(t, attempt(mo.writer()))
			dana.pull(mo)
			dana.wantPins("probe-acme=1")

			dana.editList(true, removing(mo.person))
			dana.wantPins("probe-acme=1")
		})
	}
}

func TestOlderPinCannotBeReplayed(t *testing.T) { // R40, R46
	dana, _, mo := newTeam(t)
	dana.pin("probe-acme", "1")
	first := dana.snapshot()
	dana.pin("probe-acme", "2")
	mo.pull(dana)

	mo.checkOut(first)
	mo.wantPins("probe-acme=2")

	files, _ := filepath.Glob(filepath.Join(first, SettingsDir, "*"+pinFileMark+"-*"))
	signed, err := os.ReadFile(files[0])
	must(t, err)
	must(t, writeFile(dana.dir, filepath.Join(SettingsDir, nameWithDigest("9999-9999", signed)), signed))
	dana.clone("new").wantPins("probe-acme=2")

	must(t, dana.writer().UnpinPlugin("probe-acme"))
	mo.pull(dana)
	mo.checkOut(first)
	mo.wantPins()
}

func TestPinOutlastsItsAdministrator(t *testing.T) { // R40
	dana, ada, _ := newTeam(t)
	dana.pin("probe-gone", "1")
	ada.pull(dana)
	ada.pin("probe-acme", "1")
	must(t, ada.writer().UnpinPlugin("probe-gone"))
	dana.pull(ada)
	dana.editList(true, removing(ada.person))

	ada.pin("probe-acme", "2")
	dana.pull(ada)
	dana.wantPins("probe-acme=1")
	dana.clone("new").wantPins("probe-acme=1")
}

func TestDistrustRevertsPinsSinceTheft(t *testing.T) { // R40, R46
	dana, ada, mo := newTeam(t)
	for _, name := range []string{"probe-kept", "probe-replaced", "probe-unpinned"} {
		ada.pin(name, "1")
	}
	dana.pull(ada)
	since := dana.clock

	ada.pin("probe-replaced", "9")
	ada.pin("probe-added", "9")
	ada.pin("probe-repinned", "9")
	must(t, ada.writer().UnpinPlugin("probe-unpinned"))
	dana.pull(ada)
	mo.pull(ada)
	dana.pin("probe-repinned", "2")

	plan := dana.planTheftOf(ada, since)
	if want := []string{"probe-added", "probe-repinned", "probe-replaced", "probe-unpinned"}; !slices.Equal(plan.RevertedPlugins, want) {
		t.Errorf("got the reverted plugins %q, want %q", plan.RevertedPlugins, want)
	}
	if !slices.Contains(plan.DroppedChangeLines, "plugin probe-replaced: pin of 9") ||
		!slices.Contains(plan.KeptChangeLines, "plugin probe-replaced: pin of 1") {
		t.Errorf("the plan drops %q and keeps %q", plan.DroppedChangeLines, plan.KeptChangeLines)
	}

	_, err := dana.writer().ApplyDistrust(plan)
	must(t, err)
	mo.pull(dana)
	for _, c := range []*computer{dana, mo, dana.clone("new")} {
		c.wantPins("probe-kept=1", "probe-repinned=2", "probe-replaced=1", "probe-unpinned=1")
	}
}

func TestInvalidPinIsRefused(t *testing.T) {
	dana, _, _ := newTeam(t)
	padded := func(size int) func(*PluginPin) {
		return func(p *PluginPin) { p.SealedArchive = strings.Repeat("x", size-len(p.Version)-len(p.Description)) }
	}

	for _, test := range []struct {
		name    string
		edit    func(*PluginPin)
		isValid bool
	}{
		{"a path as the name", func(p *PluginPin) { p.Name = "probe-../x" }, false},
		{"a path as the platform", func(p *PluginPin) { p.SHA256ByPlatform["../x"] = strings.Repeat("a", 64) }, false},
		{"a short digest", func(p *PluginPin) { p.SHA256ByPlatform["linux/arm"] = "a" }, false},
		{"no build", func(p *PluginPin) { p.SHA256ByPlatform = nil }, false},
		{"above the size limit", padded(maxPinBytes + 1), false},
		{"at the size limit", padded(maxPinBytes), true},
	} {
		pin := pinOf("probe-acme", "1")
		test.edit(&pin)
		if err := dana.writer().PinPlugins([]PluginPin{pin}); (err == nil) != test.isValid {
			t.Errorf("%s: got %v", test.name, err)
		}
	}
	dana.wantPins("probe-acme=1")
}
