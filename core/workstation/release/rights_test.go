package release

import (
	"testing"
)

func TestMemberSignsOnlyWhatPublisherCouldSignToday(t *testing.T) { // R53
	for signer, want := range map[string]struct {
		trust             trust
		held, addsEntries bool
	}{
		"member":   {full, false, true},
		"job":      {limited, false, false},
		"uploader": {limited, false, true},
		"narrowed": {limited, true, false},
		"other":    {former, true, false},
		"expired":  {former, true, false},
		"gone":     {former, true, false},
		"stranger": {stranger, true, false},
	} {
		r := testRelease("v1 good " + signer)
		err := r.checkNotHeld(r.latest())
		if r.trustOf(signer) != want.trust || (codeOf(err) == CodeHeld) != want.held || r.rights.mayAddEntries(signer, r.Name) != want.addsEntries {
			t.Errorf("%s has the trust %d, and its version gives: %v", signer, r.trustOf(signer), err)
		}
	}
}

func TestVerdictOrEntriesOfFormerKeyHoldVersion(t *testing.T) { // R53
	for by, want := range map[string]string{"member": "", "uploader": "", "gone": CodeHeld} {
		r := testRelease("v1 good", "v2 good")
		r.version(1).vouchedBy = by
		r.version(2).Entries = 2
		r.objects = []object{{kind: kindEntries, number: 2, signer: signerTag(by)}}
		for _, v := range r.versions {
			if got := codeOf(r.checkNotHeld(v)); got != want {
				t.Errorf("%s, with a document of %s: got %q", v.Version, by, got)
			}
		}
	}
}
