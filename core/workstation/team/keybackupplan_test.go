package team

import "testing"

func TestKeyBackupFollowsTeam(t *testing.T) { // R46
	for name, test := range map[string]struct {
		facts backupFacts
		want  backupAction
	}{
		"a new team":             {backupFacts{isEligible: true}, storeBackup},
		"up to date":             {backupFacts{isEligible: true, exists: true, isCurrent: true}, leaveBackupUnchanged},
		"after a removal":        {backupFacts{isEligible: true, exists: true}, storeBackup},
		"a second administrator": {backupFacts{exists: true, isCurrent: true}, withdrawBackup},
		"a member":               {backupFacts{}, leaveBackupUnchanged},
		"declined here":          {backupFacts{isEligible: true, declinedLocally: true}, markDeclined},
		"declined elsewhere":     {backupFacts{isEligible: true, declinedAtDepot: true}, leaveBackupUnchanged},
	} {
		if got := test.facts.action(); got != test.want {
			t.Errorf("%s: got %d", name, got)
		}
	}
}

func TestSoleAdministrator(t *testing.T) {
	v := office()
	if !IsSoleAdmin(v, fp("dana")) || IsSoleAdmin(v, fp("tablet")) {
		t.Error("want only dana's listed key")
	}

	v.MemberList.Member("mo").Admin = true
	v.People[0].ReaderAgeKeys = []string{"age1dana"}
	if !IsSoleAdmin(v, fp("dana")) {
		t.Error("an administrator without a computer counts")
	}
	if IsSoleAdmin(v, fp("mo")) {
		t.Error("one of two administrators counts")
	}

	v.MemberList.Member("dana").Admin = false
	if IsSoleAdmin(v, fp("phone")) {
		t.Error("a limited key counts")
	}
}
