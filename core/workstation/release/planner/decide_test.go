package planner

import "testing"

func TestSyncFinishesInterruptedCommand(t *testing.T) { // R53
	stories{
		"a cancelled version":                {"publish v2 a; set 2 cancelled; sync", "a loses v2 (cancelled)"},
		"a new author":                       {"publish v2 a; set 2 adopted; sync", "a loses v2 (author); a v2"},
		"a refusal of the former author":     {"publish v2 a; refused; set 2 adopted; sync", "a v2"},
		"a cancellation with that author":    {"publish v2 a; cancelled; set 2 adopted; sync", "a v2"},
		"a running order stays":              {"publish v2 a; running; set 2 adopted; sync", ""},
		"a new author, without a basis":      {"publish v2 a; no-basis; sync --kept=2", "a loses v2 (author); a v2"},
		"a damaged version":                  {"publish v2 a; set 2 damaged; label a fleet.freeze=all; no-basis; sync", "a loses v2 (frozen)"},
		"a publication":                      {"publish v2 --cut; ls", "v2 unsent []"},
		"a promotion":                        {"publish v2 a; install; promote v2 --cut; ls", "v2 unsent [release promote till=v2 -l role=kiosk]"},
		"a rollback":                         {"publish v2; install; back --cut; ls", "v1 unsent [release back till]"},
		"one before a later change":          {"publish v2 a; install; back --cut; publish v3 b; ls", "v1 unsent [release back till a]"},
		"repeating it":                       {"publish v2 a; install; back --cut; back", "a v1"},
		"a batch is under way":               {"publish v2; cancelled; ls", ""},
		"an old failure":                     {"publish v2; set 2 failed; set 2 forgotten; cancelled; ls", ""},
		"a first version has its own advice": {"label d role=db; publish v2 d --cut; ls", ""},
	}.check(t, "publish v1; install; ")
}

func TestMachineLeavesRelease(t *testing.T) { // R53
	stories{
		"it is told":                 {"sync", "a leaves"},
		"it needs attention":         {"ls", "a: outdated"},
		"once":                       {"sync; sync", ""},
		"a failure is not repeated":  {"sync; fail; sync", ""},
		"except with --failed":       {"sync; fail; sync --failed", "a leaves"},
		"an expiry is":               {"sync; expired; sync", "a leaves"},
		"it belongs again":           {"sync; label a role=kiosk; sync", "a loses removal (unselected)"},
		"its waiting repair":         {"label a role=kiosk; again a; label a role-; sync", "a loses v1 (unselected); a leaves"},
		"the order of a former ring": {"sync; publish v2 site=x; label b site=y; sync b", "b loses v2 (unselected)"},
		"an ended version":           {"sync; install; again b; publish v2 c --only; install c; sync", "b loses v1 (unselected); b leaves"},
		"a replaced machine":         {"label a replaced-by=d; sync", ""},
		"a gap":                      {"publish v2; set 2 missing; ls", "release_missing"},
		"a lost version":             {"publish v2 a; install; set 2 lost; sync", ""},
	}.check(t, "publish v1; install; label a role-; ")
}

func TestRollbackChoosesItsMachines(t *testing.T) { // R53
	stories{
		"only those that have begun":        {"publish v2; fail a; back", "aborts v2; a v1"},
		"nobody has begun":                  {"publish v2; back", "aborts v2"},
		"a part of a trial":                 {"publish v2; back a", "a v1"},
		"a part of a failure":               {"publish v2; fail a; back a b", "aborts v2; a v1"},
		"a second rollback":                 {"publish v2; install; publish v3; fail a; back; install; back", "doubt; a v1; b v1; c v1"},
		"one after an abort without orders": {"publish v2; install; publish v3; back; back a", "doubt; a v1"},
		"spared and returned machines":      {"publish v2; install; publish v3; fail a; back; install; back a b", "doubt; a v1; b v1"},
		"in the other sequence":             {"publish v2; install; publish v3; fail b; back; install; back a b", "doubt; a v1; b v1"},
		"--to the good version":             {"publish v2; fail a; back role=kiosk --to=v1", "aborts v2; a v1"},
		"--to an earlier version":           {"publish v2; install; publish v3; fail a; back role=kiosk --to=v1", "aborts v3; a v1; b v1; c v1"},
		"--to the present version":          {"back a --to=v1", "error already_back"},
		"--to a failed version":             {"publish v2; fail a; back a --to=v2", "error version_not_good"},
		"--to another ring's version":       {"publish v2 a; install; back b --to=v2", "error version_not_good"},
		"a pilot's own previous version":    {"publish v2 a; install; publish v3; fail a; back", "aborts v3; a v2"},
		"two versions":                      {"publish v2 a; install; back a b", "error usage"},
		"a former pilot":                    {"publish v2 site=x; install; label a site=y; back a", "a v1"},
		"the good version is sick":          {"publish v2; install; publish v3; fail b; crash a; back a", "a v1"},
		"it is well":                        {"publish v2; install; publish v3; fail b; back a", "aborts v3"},
		"a trial goes first":                {"publish v2; install; publish v3 a; crash a; back a", "aborts v3"},
		"a job cannot undo it":              {"publish v2; install; back; publish v2 --as=job", "error version_taken_back"},
		"nor an abort":                      {"publish v2; back; publish v2 --as=job", "error version_taken_back"},
		"another version is fine":           {"publish v2; install; back; publish v3; back; publish v4 a --as=job", "a v4"},
		"a member has brought it back":      {"publish v2; install; back; publish v2; publish v2 a --as=job", "a v2"},
	}.check(t, "publish v1; install; ")
}

func TestStateAndRemedyOfMachine(t *testing.T) { // R53
	stories{
		"an order waits":              {"publish v2; ls a", "behind, target v1, v2 waiting"},
		"a failure":                   {"publish v2; fail a; ls a", "failed, target v1, v2 ended with exit code 1"},
		"its remedy":                  {"publish v2; fail a; ls", "a: back; back [till]"},
		"a failure while catching up": {"publish v2; install b c; fail a; ls", "a: failed"},
		"a former pilot":              {"publish v2 site=x; install; label a site=y; ls", "a: back; back [till a]"},
		"one with a failed version": {"publish v2 site=x; install a; set 2 failed; label a site=y; ls a",
			"failed, target v1, has v2, which is not good"},
		"or a cancelled one": {"publish v2 site=x; install a; set 2 cancelled; label a site=y; ls a",
			"failed, target v1, has v2, which is not good"},
		"one that has gone back":                {"publish v2 site=x; install; back; install; label a site=y; ls", ""},
		"a failure beside a later good version": {"publish v2 a; fail; publish v3 b; install; ls", "a: back; back [till a]"},
		"or a later trial":                      {"publish v2 a; fail; publish v3 b; ls", "a: back; back [till a]"},
		"a failed first version":                {"label d role-; publish v2 d; fail; ls d", ""},
		"one that is installed":                 {"label d role-; publish v2 d; install; set 2 failed; ls d", "failed, target none, has v2, which is not good"},
		"a first version on trial":              {"label d role-; publish v2 d; publish v3 a; ls d", "behind, target none, v2 waiting"},
		"a stopped check":                       {"stop-check a; ls a", "unhealthy, target v1, its health check has stopped"},
		"an undecided version":                  {"set 1 undecided; ls a", "current, target none, -"},
		"a held trial":                          {"publish v2; set 2 held; ls", "release_held"},
		"a held failure":                        {"publish v2; set 2 failed; set 2 held; cancelled; ls", ""},
		"a held version without machines":       {"publish v2 site=x; install; set 1 held; ls", ""},
		"an undecided one":                      {"publish v2 site=x; install; set 1 undecided; ls", ""},
		"a held version with machines":          {"publish v2 a; install; set 1 held; ls", "release_held"},
		"a lost version":                        {"publish v2 a; install; set 2 lost; ls a", "ahead, target v1, keeps a version that the depot has lost"},
		"no repair of it":                       {"publish v2 a; install; set 2 lost; again a", "error release_missing"},
		"--again skips other machines":          {"label d role-; label b site=y; again site=x", "a v1; c v1"},
		"unless they are named":                 {"label d role-; again a d", "error not_found"},
		"or all are others":                     {"label d role=db; again role=db", "error not_found"},
		"--again of a canary":                   {"publish v2 a; install; set 2 unproven; again a", "a v2"},
	}.check(t, "publish v1; install; ")
}

func TestPromotionAndRepetition(t *testing.T) { // R53
	stories{
		"the earlier ring":                    {"promote v2", "b v2; c v2"},
		"twice":                               {"promote v2; promote v2", "error not_yet"},
		"for another machine meanwhile":       {"promote v2 b; promote v2 c", "c v2"},
		"after its failure":                   {"promote v2 b; fail; promote v2 b", "b v2"},
		"two rings":                           {"publish v3 b; install; promote v3", "doubt; a v3; c v3"},
		"two rings by choice":                 {"publish v3 b; install; promote v3 role=kiosk", "a v3; c v3"},
		"a version that was taken back":       {"back; install; promote v2", "error version_not_good"},
		"the same command":                    {"publish v2 a", "repeats 2, 0 warnings"},
		"for another ring":                    {"publish v2 b", "b v2"},
		"then for the first ring":             {"publish v2 b; publish v2 a", "repeats 2, 0 warnings"},
		"with --only":                         {"publish v2 a --only", "a v2"},
		"--only twice":                        {"publish v3 a --only; publish v3 a --only", "repeats 3, 0 warnings"},
		"after a later trial":                 {"publish v3 a; publish v2 a", "a v2"},
		"after its abort":                     {"publish v3 a; back; publish v2 a", "repeats 2, 0 warnings"},
		"after a version for all":             {"publish v3; install; publish v2 a", "a v2"},
		"after a partial rollback":            {"publish v3 b c; fail b; back; install; publish v1", "repeats 1, 0 warnings"},
		"a retry in another ring":             {"publish v3 b; fail; publish v4 c; retry 3 b", "b v3"},
		"a retry for a machine that has left": {"publish v3 site=x; fail b; label b site=y; retry 3 b", ""},
	}.check(t, "publish v1; install; publish v2 a; install; ")
}

func TestSyncUndoesNoDecision(t *testing.T) { // R53
	stories{
		"a window that this computer lacks": {"label a fleet.window=sun; label b fleet.window=sun; publish v2 a; label a fleet.window-; sync --plane=b",
			"a label_disputed"},
		"a move that it lacks":             {"label a site=y; sync --plane=b; label a site=x; sync", ""},
		"a move on which the plane agrees": {"label a site=y; sync --plane=a", "a v1 y1"},
		"an interrupted rollback":          {"publish v2; install a; expired b; back --cut; sync", "c loses v2 (cancelled)"},
		"which holds no repair":            {"publish v2; install; back --cut; again a; sync", ""},
		"an interrupted publication":       {"publish v2 --cut; label d; sync", "d v1 x1"},
		"an old rollback":                  {"publish v2; install; back; install; set 3 forgotten; label d; sync", "d v1 x1"},
		"the window of a rollback": {"publish v2 a; install; back --window=sun; label a site=y; sync",
			"a loses v1 (foreign); a v2 y1; a v1 y1 sun"},
		"also after an interruption":                {"publish v2 a; install; back --window=sun; cancelled --code=outdated; sync", "a v1 x1 sun"},
		"an entry that a later version has dropped": {"publish v2 a; publish v3 --each=b:3,c:3; install b c; sync", "a loses v2 (replaced); a no_entry"},
		"a fallback stays":                          {"publish v2 a; publish v3 --each=site=x:3; install b; sync", ""},
		"so does a hotfix":                          {"label a fleet.freeze=all; publish v2 a; publish v3 --each=site=x:3; install b; sync", ""},
		"a dropped entry of a frozen version":       {"label a fleet.freeze=all; publish v2 --each=site=x:2; install; label a site=y; again a", "a no_entry"},
		"a rollback of two rings":                   {"publish v2; install; back a b --window=sun; install a; back b c --window=any", "error usage"},
	}.check(t, "publish v1 --each=site=x:x1,site=y:y1; install; ")
}

func TestRepairAndItsRemedy(t *testing.T) { // R53
	stories{
		"--again with a new machine":               {"label d site=y; label a site=y; again site=y", "d v1; a v1"},
		"with one that has left":                   {"label a role-; again site=x", "error not_found"},
		"with a frozen machine and a lost version": {"publish v2 a; install; set 2 lost; label a fleet.freeze=all; again a --each=a:1", ""},
		"a damaged update":                         {"publish v2; install b; set 2 damaged; sync", "error damaged"},
		"a first version on trial":                 {"label d role-; publish v2 d; sync", ""},
		"a repair is on its way":                   {"crash a; again a; ls", ""},
		"a frozen former pilot": {"publish v2 site=x; install; set 2 undecided; label a site=y fleet.freeze=all; ls a",
			"frozen, target v1, -"},
		"a former pilot beside a failure": {"publish v2 site=x; install; label a site=y; publish v3 b; fail; ls",
			"a: back; b: back; back [till a]"},
		"a failure on top of a lost version": {"publish v2 a; install; set 2 lost; publish v3 a; fail; ls", "a: back; back [till a]"},
		"a rollback is on its way":           {"publish v2 a; install; set 2 failed; back; ls a", "behind, target v1, v1 waiting"},
		"a missing version":                  {"publish v2 a; install; set 2 missing; ls a", "ahead, target v1, should have v1"},
		"an old held trial":                  {"publish v2; set 2 held; publish v3; ls", ""},
		"the latest version is held": {"publish v2 site=x; install a; cancelled; label a role- site-; label b site-; label c site-; set 2 held; ls",
			"a: outdated; release_held"},
		"a forgotten trial that machines have": {"publish v2; install; set 2 unproven; set 2 forgotten; ls", ""},
		"a damaged publication":                {"publish v2 --cut; set 2 damaged; ls", "damaged"},
		"a deferred machine has the trial":     {"label a fleet.freeze=all; publish v2; label a fleet.freeze-; sync; install; set 2 unproven; sync", ""},
		"a set-up passes a freeze":             {"label d fleet.freeze=all; sync", "labels do not delay the initial setup of d; d v1"},
		"a replacement does not":               {"label d fleet.freeze=all fleet.frozen.till=v1; sync", "d v1"},
		"nor does a window delay a set-up's rollback": {"label a fleet.window=sun; label d fleet.window=sun; publish v2 d; cancelled; set 2 good; back",
			"labels do not delay the initial setup of d; d v1"},
	}.check(t, "publish v1; install; ")
}

func TestRollbackWithNewcomers(t *testing.T) { // R53
	stories{
		"one has no good version":                 {"label d role-; publish v3 a d; fail d; back a d", "aborts v3; d v2"},
		"--to keeps its version for the rest":     {"publish v3; fail a; back role=kiosk --to=v2; ls a", "behind, target v2, v2 waiting"},
		"a failed rollback leaves the version":    {"publish v3; fail a; back; fail a; back b", "aborts v3"},
		"a failed promotion is no part of a ring": {"publish v3 a; install; promote v3 b; fail; promote v3 c; install; back", "a v2; c v2"},
		"a sick machine is behind":                {"publish v3 a b; install b; crash a; publish v4 c; install c; back", "c v2"},
		"a retry of the promotion":                {"publish v3 a; install; promote v3 b; fail; promote v3 c; retry 4 b", "b v3"},
		"a promotion that is done":                {"publish v3 a; install; promote v3 b; install; promote v3 b", ""},
		"a promotion for machines that have it":   {"label a site=y; publish v3 site=y; install; label a site=z; promote v3 site=z", ""},
		"or that have left all rings":             {"label a site=y role-; publish v3 site=y; install; label a site=z; promote v3 site=z", ""},
		"a rotation does not bring a version back": {"publish v3 --each=site=x:1; install; back a; again b --each=b:2; publish v3 --as=job",
			"error version_taken_back"},
	}.check(t, "publish v1; install; publish v2; install; ")
}
