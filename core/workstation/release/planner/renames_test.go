package planner

import (
	"fmt"
	"strings"
	"testing"
)

func TestSecretsFollowRandomRenames(t *testing.T) { // R53
	for seed := range *histories {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			ref := newReferee(t, seed)
			each := func() string { return ref.each(0, ref.pick("a b c", "a b c d", "a d site=x site=y")) }
			ref.do("own-id; publish v0" + each() + "; install")

			free := "d"
			for i := range 2 + seed%15 {
				name := ref.r.TeamMachines[ref.dice.IntN(3)].Name
				switch ref.dice.IntN(9) {
				case 0, 1:
					ref.do("rename " + name + " " + free)
					free = name
				case 2:
					ref.checkSync() // see the limit of staleEntryName
					ref.do(fmt.Sprint("publish v", i+1, ref.pick("", each())))
				case 3:
					ref.do("again " + name + ref.each(0, name))
				case 4:
					ref.do("label " + name + ref.pick(" site=x", " site=y"))
				case 5:
					ref.checkSync()
				case 6:
					ref.do("sync --cut=copies")
				default:
					ref.do("install")
				}
			}

			ref.checkSync()
		})
	}
}

func TestRenameWarnsInsteadOfRemovingRelease(t *testing.T) { // R53
	tm := newTeam()
	tm.play("own-id; publish v1 a; install; rename a x") // the stories do not follow renames, like a version without IDs
	m := tm.machine("x")
	if warning := RenameWarning(tm.r, m, "a"); !strings.Contains(warning, "publish it again") {
		t.Errorf("got the warning %q", warning)
	}

	if decisions := New(tm.r, SyncRequest{NameBeforeRename: "a"}).Decide(m); len(decisions) > 0 {
		t.Errorf("the rename decides %v", decisions)
	}
	if did := tm.play("sync"); did != "x leaves" {
		t.Errorf("a later sync does %q", did)
	}
}
