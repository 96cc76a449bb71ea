package planner

import (
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

// afterCatchUp plays a story and a sync. It returns the installed versions, and the ambiguities that are left.
func afterCatchUp(story string) (string, []Ambiguity) {
	tm := newTeam()
	for line := range strings.SplitSeq("own-id;"+story+"; sync; install", ";") {
		tm.play(line)
		tm.reread()
	}

	var versions []string
	for _, m := range tm.inService() {
		if has := m.InstalledVersion("till"); has.Number != 0 {
			versions = append(versions, m.Name+"="+has.Version)
		}
	}

	slices.Sort(versions)
	sum, _ := Summarize(tm.r)
	return strings.Join(versions, " "), sum.Ambiguities
}

func TestAmbiguousNameChangesNothing(t *testing.T) { // R53
	const (
		named    = "publish v1 a; install; "
		excluded = "publish v1 --except=a; install; "
		spare    = "rename a x; join s; rename s a; "
		reused   = "swap a; sync; install; rename old-m_a x; label x replaced-by- role=kiosk; "
	)

	for name, c := range map[string]struct {
		story, want string
		resolved    []string // the result of each suggested command; nil if nothing is reported
	}{
		"named":                {named + spare, "x=v1", []string{"a=v1 x=v1", "x=v1"}},
		"excluded":             {excluded + spare, "b=v1 c=v1", []string{"b=v1 c=v1 x=v1", "a=v1 b=v1 c=v1"}},
		"named and reused":     {named + reused, "a=v1 x=v1", []string{"a=v1 x=v1", "a=v1 x=v1"}},
		"excluded and reused":  {excluded + reused, "b=v1 c=v1", []string{"b=v1 c=v1 x=v1", "a=v1 b=v1 c=v1"}},
		"named and deleted":    {named + spare + "delete x", "", []string{"a=v1"}},
		"excluded and deleted": {excluded + spare + "delete x", "b=v1 c=v1", []string{"b=v1 c=v1", "a=v1 b=v1 c=v1"}},
		"device is replaced":   {named + spare + "swap x", "x=v1", []string{"a=v1 x=v1", "x=v1"}},
		"update is waiting":    {named + "publish v2 a b; install b; " + spare, "b=v2 x=v2", []string{"a=v2 b=v2 x=v2", "b=v2 x=v2"}},
		"excluded from a ring": {"publish v1; install; publish v2 --except=a; install; " + reused,
			"a=v1 b=v2 c=v2 x=v1", []string{"a=v1 b=v2 c=v2 x=v2", "a=v2 b=v2 c=v2 x=v1"}},
		"replaced and deleted":    {named + spare + "swap x; sync; delete old-m_a", "x=v1", []string{"a=v1 x=v1", "x=v1"}},
		"excluded elsewhere too":  {excluded + spare + "publish v2 b --except=a; install", "b=v2 c=v1", []string{"b=v2 c=v1 x=v1", "a=v1 b=v2 c=v1"}},
		"plain rename":            {named + "rename a x", "x=v1", nil},
		"replacement":             {named + "swap a", "a=v1", nil},
		"reinstall":               {named + "delete a; join a", "a=v1", nil},
		"both are named":          {"publish v1 a b; install; rename a t; rename b a; rename t b", "a=v1 b=v1", nil},
		"labels select neither":   {excluded + spare + "label a role=db; label x role=db", "b=v1 c=v1", nil},
		"later version for all":   {named + "publish v2; install; " + spare, "a=v2 b=v2 c=v2 x=v2", nil},
		"new version for name":    {named + spare + "publish v2 a; install", "a=v2 x=v1", nil},
		"new version for device":  {named + spare + "publish v2 x; install", "x=v2", nil},
		"new version with only":   {named + spare + "publish v2 a --only; install", "a=v2", nil},
		"excluded again":          {excluded + spare + "publish v2 --except=a; install", "b=v2 c=v2 x=v2", nil},
		"settled, then renamed":   {excluded + spare + "promote v1 role=kiosk --except=a; install; rename a y", "b=v1 c=v1 x=v1", nil},
		"both excluded elsewhere": {excluded + spare + "publish v2 b --except=a,x; install", "b=v2 c=v1", nil},
		"rollback":                {excluded + "publish v2 --except=a; install; " + spare + "back; install", "b=v1 c=v1", nil},
		"promotion to all rings":  {excluded + "publish v2 b; install; " + spare + "promote v2; install", "b=v2 c=v2", nil},
	} {
		t.Run(name, func(t *testing.T) {
			got, open := afterCatchUp(c.story)
			if got != c.want || len(open) != min(1, len(c.resolved)) {
				t.Fatalf("got %q and %v, want %q", got, open, c.want)
			}
			asStory := strings.NewReplacer("fleet release ", "", "till=", "", "-l ", "", "--except ", "--except=")
			for i, want := range c.resolved {
				command := open[0].ResolutionSteps[i].Command
				if got, left := afterCatchUp(c.story + ";" + asStory.Replace(command) + "; install"); got != want || left != nil {
					t.Errorf("%s: got %q and %v, want %q", command, got, left, want)
				}
			}
		})
	}
}

func TestAmbiguousNameMovesNoMachineToAnotherRing(t *testing.T) { // R53
	for story, want := range map[string]string{
		"publish v1 a; install; publish v2 --except=a; install; rename a x; join a":        "b=v2 c=v2 x=v1",
		"publish v1 --except=a; install; publish v2 a; install; rename a x; rename b a":    "a=v1 c=v1 x=v2",
		"publish v1 a; install; publish v2 b; install; rename a t; rename b a; rename t b": "a=v2 b=v1",
	} {
		if got, open := afterCatchUp(story); got != want || open == nil {
			t.Errorf("%s: got %q and %d ambiguities, want %q and at least one", story, got, len(open), want)
		}
	}
}

func TestReinstallKeepsReleaseDespiteAmbiguousName(t *testing.T) { // R53
	tm := newTeam()
	tm.play("own-id; publish v1 a; install; rename a x; join a")
	had := tm.machine("x").Report.HasReleases
	tm.play("delete x; join x")
	tm.r.PredecessorReleasesByID = map[string][]wire.MachineRelease{tm.machine("x").ID: had}
	tm.reread()
	tm.play("sync; install")
	if got := tm.machine("x").InstalledVersion("till").Version; got != "v1" {
		t.Errorf("got version %q, want v1", got)
	}
}

func TestResolvingOneNameLiftsNoOtherExclusion(t *testing.T) { // R53
	_, open := afterCatchUp("publish v1 --except=a,b; install; rename a x; join a; rename b y; join b")
	const want = "fleet release promote till=v1 -l role=kiosk --except x --except y --except b"
	if len(open) != 2 || open[0].ResolutionSteps[1].Command != want {
		t.Errorf("got %v, want two ambiguities and the command %s", open, want)
	}
}
