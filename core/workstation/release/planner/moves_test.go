package planner

import (
	"slices"
	"testing"
)

func TestMachineGetsOnlyCurrentSecret(t *testing.T) { // R53
	stories{
		"a move":                           {"label a site=y; sync", "a v1 y1"},
		"it needs attention":               {"label a site=y; ls", "a: sync site=x"},
		"also with an update on its way":   {"label a site=y; publish v2; ls", "a: sync site=x"},
		"and after an interruption":        {"label a site=y; sync --cut=copies; ls", "a: sync"},
		"a sync for another machine":       {"label a site=y; sync b", ""},
		"the way back":                     {"label a site=y; sync; install; label a site=x; sync", "a v1 x1"},
		"the way back after two rotations": {"label a site=y; again a --each=site=y:y2; again b --each=site=x:x2; label b site=y; sync; install; label b site=x; sync", "b v1 x2"},
		"and after interrupted ones":       {"label a site=y; again a --each=site=y:y2 --cut=copies; again b --each=site=x:x2 --cut=copies; label b site=y; sync; install; label b site=x; sync", "b v1 x2"},
		"back before the order":            {"label a site=y; sync --cut=copies; label a site=x; sync; install; sync", ""},
		"an own entry stays":               {"label c site=y; sync", ""},
		"no entry for the new label":       {"label a site=z; sync; ls", "a: site=x"},
		"two entries": {"publish v2 --each=site=x:x1,site=y:y1,k=v:k; install; label a site=y k=v; sync; ls a",
			"current, target v2, still has the per-machine file site=x"},
		"a waiting order":                   {"publish v2 a; label a site=z; sync", "a loses v2 (foreign); a no_entry"},
		"one without a basis":               {"publish v2 a; no-basis; label a site=z; sync", "a loses v2 (foreign); a no_entry"},
		"a new machine holds nothing":       {"label d; sync; label d site=z; sync; ls", "d: sync no_entry"},
		"an interrupted rotation":           {"publish v2 a; again a --each=site=x:x2 --cut=copies; sync", "a loses v2 (replaced); a v1 x2; a v2 x2"},
		"a rotation reaches new machines":   {"again a --each=site=x:x2; label d; sync", "d v1 x2"},
		"and those outside the release":     {"label d role-; again a --each=site=x:x2; label d role=kiosk; sync", "d v1 x2"},
		"a failed rotation is not repeated": {"again a --each=a:a2; fail a; publish v2; sync", ""},
		"a frozen machine lacks its entry": {"label a fleet.freeze=all; again a --each=a:a2 --cut=copies; ls a",
			"behind, target v1, is missing its new per-machine file"},
		"a retired label":       {"publish v2 --each=site=x:x2; install; publish v3; install; label a site=y; sync", ""},
		"also after a rollback": {"publish v2 --each=site=x:x2; install; back; install; label a site=y; sync", ""},
		"and beside a pilot with the same set": {"publish v2 --each=site=x:x2; install b; back; publish v3 a; label b site=y; sync b",
			"b loses v1 (foreign); b no_entry"},
		"a retired own entry": {"publish v2 --each=site=x:x2; install; publish v3; install; label c site=z; again c --each=site=z:z",
			"c v3 z"},
		"one of another ring":                      {"publish v2 site=x --each=site=x:x2; install; label c site=y; sync; back c", "c v1 y1"},
		"a rollback keeps what was never replaced": {"publish v2 --each=a:a2; install; back", "a v1 a2; b no_entry; c v1 c1"},
		"a later version does not":                 {"publish v2 --each=a:a2; install; publish v3", "a v3 a2; b no_entry; c no_entry"},
		"a failed version retires nothing":         {"publish v2 --each=a:a2; install; set 2 failed; back a b", "aborts v2; a v1 a2"},
		"a pilot retires nothing":                  {"publish v2 a --each=a:a2; install; publish v3", "a v3 a2; b v3 x1; c v3 c1"},
		"no fallback behind a pruned rotation": {"again b --each=b:b2 --cut=copies; publish v2 a --each=a:a2; install; set 2 pruned; publish v3 b",
			"b no_entry"},
		"a retired entry behind a foreign one": {"publish v2; publish v3 --each=site=x:x3; install a; label c site=z; sync c",
			"c loses v3 (foreign); c loses v2 (replaced); c no_entry"},
		"a lost set":             {"set 1 pruned; label a site=y; sync", ""},
		"a held version":         {"set 1 held; label a site=y; sync; set 1 good; ls", "release_held"},
		"an unconfirmed machine": {"label d unconfirmed=yes; ls", "d: sync entry_withheld"},
	}.check(t, "publish v1 --each=site=x:x1,site=y:y1,c:c1; install; ")
}

func TestRenamedMachineLosesSecretOfFormerName(t *testing.T) { // R53
	const swap = "rename b t; rename c b; rename t c; "
	stories{
		"it needs attention":         {"rename c d; ls", "d: sync c"},
		"the entry of its new name":  {"rename c d; sync", "d v1 d1"},
		"or else of its label":       {"rename c e; sync", "e v1 x1"},
		"or none":                    {"label c site=z; rename c e; sync; ls", "e: c"},
		"a second sync":              {"rename c d; sync; sync", ""},
		"nothing is left":            {"rename c d; sync; install; ls", ""},
		"an interrupted sync":        {"rename c d; sync --cut=copies; sync", "d v1 d1"},
		"the entry of a label stays": {"rename a e; ls", ""},
		"a waiting order":            {"publish v2; rename c d; sync", "d loses v2 (foreign); d v1 d1; d v2 d1"},
		"one of an earlier trial": {"publish v2 m_a --each=a:a2; publish v3 m_a --each=site=x:x3; rename a e; sync --cut",
			"e loses v2 (foreign); e loses v3 (replaced)"},
		"a publication before the sync":   {"publish v2; rename c d; publish v3; sync", "d loses v2 (foreign)"},
		"which the plane disputes":        {"publish v2; rename c d; publish v3; sync --plane=a", "d label_disputed"},
		"a waiting first order":           {"label d site=z; sync; rename d e; sync", "e loses v1 (foreign); e no_entry"},
		"a new machine holds nothing":     {"label d; sync; expired d; rename d e; ls", "e: sync"},
		"a rotated entry":                 {"again a --each=a:a2; install; rename a e; ls", "e: sync a"},
		"a waiting rotation":              {"again a --each=a:a2; rename a e; sync", "e loses v1 (foreign); e v1 x1"},
		"back at once":                    {"rename c d; rename d c; ls", ""},
		"back before the order":           {"rename c d; sync; rename d c; sync", "c loses v1 (foreign); c v1 c1"},
		"back from the entry of a label":  {"rename c e; sync; install; rename e c; sync", "c v1 c1"},
		"a new machine takes the name":    {"rename c d; label new; rename new c; sync", "c v1 c1; d v1 d1"},
		"that does not end the attention": {"label c site=z; rename c e; label new; rename new c; sync; install; ls", "e: c"},
		"two machines swap":               {swap + "sync", "c v1 c1; b v1 b1"},
		"and swap back":                   {swap + "sync; install; " + swap + "sync", "b v1 b1; c v1 c1"},
		"the plane has another name":      {"rename c d; sync --plane=a", "d label_disputed"},
		"the plane agrees":                {"rename c d; sync --plane=d", "d v1 d1"},
	}.check(t, "own-id; publish v1 --each=site=x:x1,b:b1,c:c1,d:d1; install; ")
}

func TestPlanNamesChangedEntries(t *testing.T) { // R53
	stories{
		"nothing changes":      {"publish v2 a --each=site=x:x1,site=z:z1", "a v2 x1"},
		"an entry changes":     {"publish v2 a --each=site=x:x2", "these per-machine files would change: site=x; a v2 x2"},
		"one without machines": {"publish v2 a --each=site=x:x1,site=y:y2", "these per-machine files would change: site=y; a v2 x1"},
		"the rotated value":    {"again a --each=site=x:x2; publish v2 a --each=site=x:x2", "a v2 x2"},
		"the value before it": {"again a --each=site=x:x2; publish v2 a --each=site=x:x1",
			"these per-machine files would change: site=x; these per-machine files would revert to an earlier value: site=x; a v2 x1"},
		"a third value": {"again a --each=site=x:x2; publish v2 a --each=site=x:x3", "these per-machine files would change: site=x; a v2 x3"},
		"the value of a failed version": {"publish v2 a --each=site=x:x2; fail; publish v3 a --each=site=x:x2",
			"these per-machine files would change: site=x; a v3 x2"},
		"another ring":       {"publish v2 b --each=site=x:x2", "b v2 x2"},
		"its promotion":      {"publish v2 b --each=site=x:x2; install; promote v2", "these per-machine files would change: site=x; a v2 x2"},
		"a job":              {"set 1 sealed; publish v2 a --each=site=x:x2", "a v2 x2"},
		"a job after a move": {"label a site=y; sync; set 1 sealed; publish v2 a --each=site=y:y1", "a v2 y1"},
		"a job after a rotation": {"again a --each=a:a2; publish v2 a; set 1 sealed; publish v3 a --each=a:a1",
			"member replaced per-machine files in till, and a job cannot verify that --each contains the new ones; a v3 a1"},
		"a job without --each": {"again a --each=a:a2; set 1 sealed; publish v2 a", "a v2 a2"},
	}.check(t, "publish v1 a --each=site=x:x1,site=y:y1; install; ")
}

func TestSetsThatGetFurtherEntries(t *testing.T) { // R53
	question := func(tm *team) (numbers []int64) {
		versions, _ := VersionsToAddEntriesTo(tm.r)
		for _, v := range versions {
			numbers = append(numbers, v.EntriesRevision)
		}
		return slices.Compact(numbers)
	}

	ask(t, "publish v1 --each=site=x:x1,site=y:y1,c:c1; install; ", question, stories{
		"no replacement":              {"again a --each=a:2", "[1]"},
		"no retired set":              {"publish v2 --each=a:2; install; publish v3; install", "[2]"},
		"the later set of a rollback": {"publish v2 --each=a:2; install; back; install", "[1 2]"},
		"unless its job is removed":   {"publish v2 --each=a:2; install; back; install; set 2 by gone-uploader", "[1]"},
	})
}

func TestMemberSealsForNextVersionOfJob(t *testing.T) { // R53
	question := func(tm *team) int { return len(NextJobVersionStandIns(tm.r)) }
	ask(t, "", question, stories{
		"no entries": {"publish v1", "0"},
		"entries":    {"publish v1 --each=a:1", "1"},
		"held ones":  {"publish v1 --each=a:1; set 1 by gone", "0"},
	})
}

func TestAgainSaysWhoseEntryChanges(t *testing.T) { // R53
	question := func(tm *team) (replaces []bool) {
		machines, _ := MachineStates(tm.r)
		for _, name := range []string{"site=x", "c"} {
			next := NamedEntry{Name: name, Archive: archivesOf("c:new")["c"]}
			replaces = append(replaces, new(EntryChanges).AddMachineEntryChange(tm.r, tm, machines[2], next))
		}
		return replaces
	}

	ask(t, "publish v1 --each=site=x:x1,site=y:y1,c:c1; install; ", question, stories{
		"an own entry":     {"", "[false true]"},
		"that of a label":  {"publish v2 --each=site=x:2; install", "[true true]"},
		"the same content": {"publish v2 --each=site=x:new; install", "[false false]"},
	})
}

func TestWhichEntriesVersionInherits(t *testing.T) { // R53
	question := func(tm *team) int64 { return tm.r.LatestVersionChange().EntriesRevision }
	ask(t, "publish v1 --each=site=x:x1,site=y:y1,c:c1; install; ", question, stories{
		"not those of another ring's trial": {"publish v2 a --each=a:2; publish v3 b", "1"},
		"those of its own ring's":           {"publish v2 a --each=a:2; publish v3 a", "2"},
	})
}

func TestWhoHasMoved(t *testing.T) { // R53
	question := func(tm *team) (left []string) {
		moves, _ := FindEntryMoves(tm.r, SyncRequest{}, tm)
		for _, move := range moves {
			left = append(left, move.FormerNameOrLabel, secretOf(move.NewEntry))
		}
		return left
	}

	ask(t, "publish v1 --each=site=x:x1,site=y:y1,c:c1; install; ", question, stories{
		"the entry of a trial":        {"publish v2 --each=site=y:y2; label a site=y", "[site=x y2]"},
		"or else of the good version": {"publish v2 --each=site=x:x2; label a site=y", "[site=x y1]"},
		"an own entry follows":        {"again a --each=a:2 --cut=copies; label a site=y", "[]"},
		"an entry for others":         {"label b site=y; sync; again b --each=site=y:y2; label a site=y; again c --each=c:2", "[]"},
		"twice":                       {"label a site=y; sync --cut=copies; label a site=z", "[site=x ]"},
		"after a rotation":            {"label d; again a --each=site=x:2; sync; install; label d site=y", "[site=x y1]"},
		"another machine's copy":      {"label b site=y; sync; label a site=y", "[site=x y1]"},
		"a damaged rotation":          {"again b --each=b:2; set 2 damaged; label a site=y", "[site=x y1]"},
		"a gap":                       {"label a site=y; publish v2; set 2 missing", "[]"},
	})
}

func TestFallbackBetweenSets(t *testing.T) { // R53
	stories{
		"past a removed job's set":           {"publish v2 --each=a:2; install; set 2 by gone-uploader; back", "a v1 x1; b v1 x1; c v1 c1"},
		"not past a present job's":           {"publish v2 --each=a:2; install; set 2 by uploader; publish v3 b", "b no_entry"},
		"past a failed version":              {"publish v2 --each=site=x:2; install; set 2 failed; label a site=y; sync; back a", "aborts v2; a v1 y1"},
		"past a pruned copy":                 {"label b site=y; sync --cut=copies; publish v2 a --each=a:2; install; set 2 pruned; publish v3 b", "b v3 y1"},
		"past a pruned pilot":                {"publish v2 a --each=a:2; install; publish v3 b --each=b:3; install; set 2 pruned; publish v4 c", "c v4 c1"},
		"no rollback to a retired own entry": {"publish v2 --each=c:c2; install; publish v3 --each=a:3; install; back c --to=v1", "c v1 c2"},
		"a missing entry is no change":       {"publish v2 a b --each=a:x1", "a v2 x1; b no_entry"},
		"a later trial outdates no entry":    {"publish v2 a; publish v3 a --each=a:3; sync", ""},
		"a rotation outdates no check":       {"again a --each=a:2; install; stop-check a; sync; sync", ""},
		"an old agent":                       {"no-entry-number a; publish v2 a; install; no-entry-number a; again a", "a v2 x1"},
	}.check(t, "publish v1 --each=site=x:x1,site=y:y1,c:c1; install; ")
}

func TestObstacleOfMachine(t *testing.T) { // R53
	stories{
		"a plain version":        {"publish v1; install; label d unconfirmed=yes; ls", "d: sync"},
		"secret variables":       {"publish v1; install; set 1 secret-env; label d unconfirmed=yes; ls", "d: sync entry_withheld"},
		"two entries":            {"publish v1 --each=site=x:1,k=v:2; install; label d k=v; ls", "d: sync entry_ambiguous"},
		"a ring without entries": {"publish v1 site=x; install; publish v2 b --each=b:1; install; again a b --each=b:2 --cut; ls", "b: sync"},
	}.check(t, "")
}

func TestEntriesAcrossRings(t *testing.T) { // R53
	stories{
		"a move during a later version's trial":      {"publish v2 a; install; label a site=y; sync", "a v2 y1"},
		"a new machine gets no retired own entry":    {"publish v2 --each=d:2,site=x:2; install; publish v3 --each=a:3; install; back; install; label d; sync d", "d no_entry"},
		"a rotation keeps an own entry":              {"again c --each=site=x:2", "c v1 c1"},
		"a damaged rotation does not end the search": {"again a --each=a:2; install; publish v2 b --each=b:3; install; set 2 pruned; set 2 damaged; publish v3 c", "c v3 c1"},
		"a job's first entries":                      {"set 1 lost; label d; publish v2 d; set 3 sealed; publish v3 d --each=d:1", "d v3 1"},
		"a failed version is no present entry": {"publish v2 --each=site=y:y2,a:1; fail a; publish v3 --each=site=x:x1,site=y:y1,c:c1",
			"a v3 x1; b v3 x1; c v3 c1"},
	}.check(t, "publish v1 --each=site=x:x1,site=y:y1,c:c1; install; ")
}
