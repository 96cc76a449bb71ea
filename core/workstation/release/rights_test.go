package release

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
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
		"moved":    {former, true, false},
		"expired":  {former, true, false},
		"gone":     {former, true, false},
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
		if r.rights.wasFull(by) {
			r.revision(1).vouchedBy = by
		}
		r.revision(2).Entries = 2
		r.objects = []object{{kind: kindEntries, number: 2, signer: signerTag(by)}}
		for _, v := range r.revisions {
			if got := codeOf(r.checkNotHeld(v)); got != want {
				t.Errorf("%s, with a document of %s: got %q", v.Version, by, got)
			}
		}
	}
}

func TestDocumentOfKeyThatNeverHadTheRightIsNotRead(t *testing.T) { // R53
	for signer, want := range map[string]string{
		"gone": "version verdict entries copies index", "uploader": "version verdict entries copies", "job": "version verdict", "moved": "version verdict",
		"other": "", "other-uploader": "", "stranger": "",
	} {
		r := testRelease()
		for _, kind := range []string{kindVersion, kindVerdict, kindEntries, kindCopies, kindIndex} {
			r.addObjects([]object{{release: r.Name, kind: kind, signer: signerTag(signer)}})
		}
		var read []string
		for _, o := range r.objects {
			read = append(read, o.kind)
		}
		if strings.Join(read, " ") != want {
			t.Errorf("of %s, fleet reads %v", signer, read)
		}
	}
}

func TestJobWritesNothingThatNeedsMember(t *testing.T) { // R53
	for name, doc := range map[string]versionDoc{
		"removal":     {},
		"promotion":   {Version: "v1", memberFields: memberFields{Promotes: 1}},
		"new entries": {Version: "v1", memberFields: memberFields{NewEntries: true}},
		"options":     {Version: "v2", Rings: true, memberFields: memberFields{Only: true, TakesBack: 1, Author: "member", Lost: []int64{1}}},
		"no rings":    {Version: "v2"},
	} {
		r := ringRelease("v1 good role=kiosk")
		doc.header = header{Release: r.Name, Number: 2}
		r.addRevision(signedDoc[versionDoc]{doc, "job"})
		v := r.revisions[0]
		v.state = Good
		if r.floor() != 0 || (v.Number == 2) != (doc.Version == "v2") || v.TakesBack != 0 || v.Author != "" || v.Lost != nil {
			t.Errorf("%s: the release ends with %+v", name, v.versionDoc)
		}
	}
}

func TestNewTextOfScriptHoldsNoVersion(t *testing.T) { // R53
	allowing := func(name, text string) []teamlist.Key {
		return []teamlist.Key{limitedKey("job", wire.SignerLimits{Releases: []string{"till"}, Scripts: []wire.AllowedScript{{Name: name, SHA256: wire.ScriptDigest([]byte(text))}}})}
	}
	for _, c := range []struct{ allowedNow, published, code string }{{"deploy.sh", "old", ""}, {"deploy.sh", "never allowed", CodeHeld}, {"other.sh", "old", CodeHeld}} {
		r := testRelease("v1 good job")
		r.rights = newRights(allowing(c.allowedNow, "new"), nil, allowing("deploy.sh", "old"), testNow)
		r.setBody(r.latest(), body{Work: orderspec.Work{Argv: []wire.Exact{"deploy.sh"}, Script: []byte(c.published)}})
		if err := r.checkNotHeld(r.latest()); codeOf(err) != c.code {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestNarrowedKeyWasBothFullAndLimited(t *testing.T) { // R53
	for key, want := range map[string]bool{"demoted": true, "demoted-and-gone": true, "member": false, "gone": false, "job": false, "promoted": false} {
		if got := testRights.wasNarrowed(key); got != want {
			t.Errorf("%s: got %v", key, got)
		}
	}
}

func TestChangeThatNeedsMemberIsHeldAfterDemotion(t *testing.T) { // R53
	for name, fields := range map[string]memberFields{
		"another author": {Author: "job"}, "a kept version": {Reach: "job"}, "--only": {Only: true}, "a promotion": {Promotes: 1}, "new entries": {NewEntries: true},
	} {
		for signer, want := range map[string]string{"member": "", "demoted": CodeHeld} {
			r := testRelease("v1 good " + signer)
			r.latest().memberFields = fields
			if got := codeOf(r.checkStillFull(r.revision(1))); got != want {
				t.Errorf("%s, signed by %s: got %q", name, signer, got)
			}
		}
	}
}

func TestInconsistentBodyIsDamaged(t *testing.T) { // R53
	work := orderspec.Work{Argv: []wire.Exact{"deploy"}}
	for name, c := range map[string]struct {
		body  body
		files int64
	}{
		"no command":                 {},
		"a bad selector":             {body: body{Work: work, Machines: Selection{Selector: "a in ("}}},
		"an archive without names":   {body: body{Work: work, Files: new(depot.KeptFiles)}},
		"stored files without names": {body: body{Work: work}, files: 1},
	} {
		v := &Revision{signer: "member", versionDoc: versionDoc{Files: c.files}}
		testRelease().setBody(v, c.body)
		if v.body != nil || v.unreadable == nil {
			t.Errorf("%s: the body is accepted", name)
		}
	}
}

func TestFilesOfJobStayGuarded(t *testing.T) { // R53
	for _, c := range []struct{ inBody, inDocument, want bool }{{false, false, false}, {true, false, true}, {false, true, true}} {
		v := &Revision{signer: "member", versionDoc: versionDoc{Guarded: c.inDocument}}
		testRelease().setBody(v, body{Work: orderspec.Work{Argv: []wire.Exact{"deploy"}, GuardFiles: c.inBody}})
		if v.body.Work.GuardFiles != c.want {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}

func TestReplacedEntriesOfFormerKeyHoldVersionsThatUseThem(t *testing.T) { // R53
	r := ringRelease("v1 good role=kiosk", "v2 good role=kiosk each", "v2 good ring=beta entries", "v3 good role=kiosk each", "v4 good ring=beta each", "v4 good ring=beta entries")
	r.entriesFrom("member", map[int64]string{3: "gone", 5: "gone"})
	for version, want := range map[string]string{"v1": "", "v2": CodeHeld, "v3": "", "v4": CodeHeld} {
		if got := codeOf(r.checkNotHeld(r.lastNamed(version))); got != want {
			t.Errorf("%s: got %q", version, got)
		}
	}
}

func TestLaterEntriesOfFormerMemberHoldRollback(t *testing.T) { // R53
	for signer, want := range map[string]string{"member": "", "gone": CodeHeld, "gone-uploader": ""} {
		r := ringRelease("v1 good role=kiosk each", "v2 good role=kiosk each", "v3 good role=kiosk", "v1 good role=kiosk")
		r.revision(3).Entries = 2
		r.revision(3).held = heldError(r.revision(3), "its job was removed")
		r.latest().Entries = 1
		r.entriesFrom("member", map[int64]string{2: signer})
		if got := codeOf(r.checkNotHeld(r.latest())); got != want {
			t.Errorf("with the entries of %s: got %q", signer, got)
		}
	}
}
