package planner

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/releasestate"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/release/history"
)

// referee plays a random story, and judges it from the commands alone.
type referee struct {
	*team
	t     *testing.T
	dice  *rand.Rand
	story []string

	published map[string]int64  // by secret, the version whose --each has brought it
	rotated   map[string]int    // by the name of an entry, the step of the last --again --each
	named     map[string]bool   // MACHINE and VERSION that a person has typed together
	typedOver map[string]string // by machine and order, the label that --window has overridden

	askedAgain map[string]bool // the machines that the running --again names
	inherited  map[string]bool // by machine and version, whether its last order was inherited

	reported    map[string]wire.MachineRelease // by machine, after the last command
	leftFailing map[int64]bool                 // by version
}

func newReferee(t *testing.T, seed int) *referee {
	return &referee{team: newTeam(), t: t, dice: rand.New(rand.NewPCG(uint64(seed), 0)),
		published: map[string]int64{}, rotated: map[string]int{}, named: map[string]bool{}, typedOver: map[string]string{},
		askedAgain: map[string]bool{}, inherited: map[string]bool{},
		reported: map[string]wire.MachineRelease{}, leftFailing: map[int64]bool{}}
}

func (ref *referee) failf(format string, args ...any) {
	ref.t.Fatalf("%s, after:\n%s", fmt.Sprintf(format, args...), strings.Join(ref.story, "; "))
}

func (ref *referee) do(line string) string {
	ref.story = append(ref.story, line)
	did := ref.play(line)
	ref.reread()
	ref.recheck()
	return did
}

func (ref *referee) pick(words ...string) string { return words[ref.dice.IntN(len(words))] }

// each returns the flag for new secrets. A secret is NAME@STEP.
func (ref *referee) each(version int64, names string) string {
	var pairs []string
	for name := range strings.FieldsSeq(names) {
		secret := fmt.Sprint(name, "@", len(ref.story))
		ref.published[secret] = version
		pairs = append(pairs, name+":"+secret)
	}
	return " --each=" + strings.Join(pairs, ",")
}

func (ref *referee) step() {
	name, site := ref.pick("a", "b", "c"), "site="+ref.pick("x", "y", "z")
	version := fmt.Sprint("v", len(ref.story))
	cut := ref.pick("", " --cut=copies", " --cut=cancellations")
	switch ref.dice.IntN(19) {
	case 0:
		ref.do("publish " + version + ref.pick("", "", " --window=any", " --cut"))
	case 1:
		ref.do("publish " + version + ref.each(ref.r.LastNumber()+1, ref.pick("a b c", "site=x site=y", "a site=x site=z", "site=x site=y site=z")))
	case 2:
		ref.named[name+version] = true
		ref.do("publish " + version + " " + name)
	case 3:
		ref.do("back" + ref.pick("", " --window=any"))
	case 4:
		step := len(ref.story)
		if !strings.HasPrefix(ref.do("again "+site+ref.each(0, site)+cut), "error") {
			ref.rotated[site] = step
		}
	case 5, 6:
		ref.do("label " + name + " " + site)
	case 7:
		ref.do("label " + name + ref.pick(" fleet.freeze=all", " fleet.freeze-"))
	case 8:
		ref.do("label " + name + ref.pick(" fleet.window=sat", " fleet.window=sun", " fleet.window-"))
	case 9:
		ref.claim("fail", name)
	case 10:
		ref.do("sync" + cut)
	case 11:
		ref.checkSync()
	case 12, 13:
		ref.do(ref.pick("crash ", "crash ", "recover ") + name)
	case 14:
		ref.do(ref.pick("", "crash; ") + "swap " + name)
	case 15:
		ref.deleteReplaced()
	case 16:
		ref.do("delete " + name + "; join " + name)
	default:
		ref.claim("install", name)
	}
}

// checkSecret judges a new order, or one that a sync has left alone.
func (ref *referee) checkSecret(m *history.Machine, o wire.OrderRecord) {
	secret := secretOf(ref.secrets[m.ID+o.ID])
	name, text, _ := strings.Cut(secret, "@")
	step, _ := strconv.Atoi(text)
	if name != m.Name && !m.HasLabel(name) {
		ref.failf("%s gets the foreign secret %s", m.Name, secret)
	}
	if step < ref.rotated[name] {
		ref.failf("%s gets the rotated secret %s", m.Name, secret)
	}
}

func (ref *referee) checkFreeze(m *history.Machine, o wire.OrderRecord) {
	has := m.InstalledVersion("till").Number
	frozenAt, replacesFrozen := m.Labels[releasestate.FrozenAtPrefix+"till"]
	if has == 0 && (!replacesFrozen || frozenAt == o.Release.Version) { // the first set-up
		return
	}
	if has != o.Release.Number && m.Labels[releasestate.FreezeLabel] != "" && !ref.named[m.Name+o.Release.Version] {
		ref.failf("the frozen machine %s gets %s", m.Name, o.Release)
	}
}

func (ref *referee) checkOrder(d *Delivery, m *history.Machine, o wire.OrderRecord) {
	ref.checkSecret(m, o)
	ref.checkFreeze(m, o)
	ref.checkInherited(d, m, o)

	secret := secretOf(ref.secrets[m.ID+o.ID])
	for _, later := range ref.published {
		v, from := ref.r.Revision(later), ref.published[secret]
		keepsOwn := d.Version.IsRollback() && strings.HasPrefix(secret, m.Name+"@") && secret == secretOf(ref.installed[m.ID])
		if !keepsOwn && from != 0 && from < later && later <= o.Release.Number && v != nil && v.EntriesRevision == later && !v.OnlyNewEntries && history.IsGood(v) {
			ref.failf("%s falls back to the retired secret %s", m.Name, secret)
		}
	}

	if strings.Contains(ref.story[len(ref.story)-1], "--window") {
		ref.typedOver[m.ID+o.ID] = m.Labels[releasestate.WindowLabel]
		if m.Labels[releasestate.WindowLabel] != "" && m.InstalledVersion("till").Number != 0 && !strings.Contains(strings.Join(ref.log, ""), "--window overrides") {
			ref.failf("the window of %s is overridden in silence", m.Name)
		}
	}

	ref.checkWindow(m, o)
	isRollback := slices.ContainsFunc(ref.r.VersionsAndPromotions(), func(v *history.Revision) bool {
		return v.Version == o.Release.Version && v.Number < o.Release.Number
	})
	if exempt := isRollback || ref.askedAgain[m.Name] || ref.named[m.Name+o.Release.Version]; d.ChangesVersion() && o.ReleaseBasis.Urgent != exempt {
		ref.failf("the order of %s for %s passes an unhealthy version: %v", m.Name, o.Release, o.ReleaseBasis.Urgent)
	}
}

func (ref *referee) checkWindow(m *history.Machine, o wire.OrderRecord) {
	label := m.Labels[releasestate.WindowLabel]
	want, _ := releasestate.WindowFromLabels(m.Labels)
	if has := m.InstalledVersion("till").Number; has == 0 || has == o.Release.Number || ref.typedOver[m.ID+o.ID] == label {
		want = ""
	}
	if o.Window != want {
		ref.failf("the order of %s for %s has the window %q", m.Name, o.Release, o.Window)
	}
}

var changeInLog = regexp.MustCompile(`\b[abc] (v\d|loses)`)

func (ref *referee) checkSync() {
	attention := ref.play("ls")
	if did := ref.do("sync"); attention == "" && changeInLog.MatchString(did) {
		ref.failf("nothing needs attention, but a sync does %q", did)
	}

	ref.checkNothingHeld()
	ref.checkHalts()
	for _, m := range ref.r.TeamMachines {
		for _, o := range m.WaitingOrders("till") {
			ref.checkSecret(m, o)
			ref.checkFreeze(m, o)
			ref.checkWindow(m, o)
		}
	}

	// The planner learns only from the plane that it holds a new order. The machine may then need its installed version again.
	if slices.ContainsFunc(ref.r.TeamMachines, waitsForHealth) {
		attention = ref.play("ls")
		if did := ref.do("sync"); !strings.Contains(attention, ": sync") && changeInLog.MatchString(did) {
			ref.failf("nothing asks for a second sync, which does %q", did)
		}
	}

	head := ref.r.LastNumber()
	if did := ref.play("sync"); changeInLog.MatchString(did) || ref.r.LastNumber() != head {
		ref.failf("a second sync does %q", did)
	}

	attention = ref.play("ls")
	for _, m := range ref.inService() {
		name := ref.installed[m.ID].Name
		if name != "" && name != m.Name && !m.HasLabel(name) && len(m.WaitingOrders("till")) == 0 && !strings.Contains(attention, m.Name+":") {
			ref.failf("%s keeps the secret of %s in silence", m.Name, name)
		}
	}
}

var histories = flag.Int("histories", 300, "how many random histories to play")

func TestRulesHoldInRandomHistories(t *testing.T) { // R53
	for seed := range *histories {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			ref := newReferee(t, seed)
			ref.do("own-id; publish v0" + ref.each(1, ref.pick("a b c", "site=x site=y")) + "; install")
			ref.onOrder = ref.checkOrder
			for range 5 + seed%30 {
				ref.step()
			}
			ref.checkSync()
			ref.checkHeldCanBeFreed()
		})
	}
}
