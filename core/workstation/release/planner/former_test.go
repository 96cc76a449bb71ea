package planner

import "testing"

func TestReadmittedDeviceKeepsItsFreeze(t *testing.T) { // R53
	stories{
		"its version, with the current secret": {"sync", "a v1 new"},
		"once":                                 {"sync; sync", ""},
		"it stays there":                       {"sync; install; sync", ""},
		"no later version":                     {"publish v3", "b v3 new; c v3 new"},
		"without the label":                    {"label a fleet.freeze-; sync", "a v2 new"},
		"its version is gone":                  {"set 1 lost; sync; ls", "a: frozen"},
		"it replaces a frozen machine":         {"label a fleet.frozen.till=v2; sync", "a v2 new"},
	}.check(t, "publish v1 --each=site=x:old; install; label a fleet.freeze=all; publish v2 --each=site=x:new; install; readmit a; ")
}

func TestReadmittedDeviceKeepsItsWindow(t *testing.T) { // R53
	stories{
		"only the update waits":     {"readmit a; sync", "a v1 key; a v2 key sun"},
		"once":                      {"readmit a; sync; sync", ""},
		"a failure is not repeated": {"readmit a; sync; fail a; fail a; sync", ""},
		"except with --failed":      {"readmit a; sync; fail a; fail a; sync --failed", "a v1 key; a v2 key sun"},
		"it was up to date":         {"install a; readmit a; sync", "a v2 key"},
		"it has another customer":   {"readmit a; label a site=y; sync", "a v1 other; a v2 other sun"},
	}.check(t, "publish v1 --each=site=x:key,site=y:other; install; label a fleet.window=sun; publish v2; install b c; ")
}

func TestReadmittedDeviceIsNotDowngraded(t *testing.T) { // R53
	stories{
		"after a restore":         {"set 2 lost; sync", "a release_older"},
		"it is reported":          {"set 2 lost; ls", "a: release_older"},
		"unless a user names it":  {"set 2 lost; again a", "a v1 key"},
		"a new version":           {"set 2 lost; publish v3 a", "a v3 key"},
		"another customer's ring": {"label a ring- site=y; sync", "a v1 other"},
	}.check(t, "publish v1 --each=site=x:key,site=y:other; install; label a ring=beta; publish v2 ring=beta; install; readmit a; ")
}

func TestRestoreWithPromotionDowngradesNoReadmittedDevice(t *testing.T) { // R53
	stories{
		"its promotion is lost":          {"promote v2; install; readmit a; set 3 lost; sync", "a release_older"},
		"an earlier version is promoted": {"publish v3 a; install; readmit a; set 3 lost; promote v2", "c v2 key"},
	}.check(t, "publish v1 --each=site=x:key; install; publish v2 b; install; ")
}

func TestRecreatedMachineIsNotBehindUntilItChecksIn(t *testing.T) { // R57
	stories{
		"it gets no order":       {"recreate a; sync", ""},
		"not even with --failed": {"recreate a; sync --failed", ""},
		"until it checks in":     {"recreate a; check-in a; sync", "a v1"},
		"a new machine gets one": {"never-seen a; sync", "a v1"},
	}.check(t, "publish v1; install; ")
}
