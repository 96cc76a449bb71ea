package history_test

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/history/historytest"
)

func TestMemberSignsOnlyWhatPublisherCouldSignToday(t *testing.T) { // R53
	for signer, want := range map[string]struct {
		trust             history.Trust
		held, addsEntries bool
	}{
		"member":   {history.TrustFull, false, true},
		"job":      {history.TrustLimited, false, false},
		"uploader": {history.TrustLimited, false, true},
		"narrowed": {history.TrustLimited, true, false},
		"moved":    {history.TrustFormer, true, false},
		"expired":  {history.TrustFormer, true, false},
		"gone":     {history.TrustFormer, true, false},
	} {
		r := historytest.NewRelease("v1 good " + signer)
		err := r.CheckNotHeld(r.LatestVersionChange())
		if r.TrustOf(signer) != want.trust || (historytest.CodeOf(err) == history.CodeHeld) != want.held ||
			r.Rights.MayAddEntries(signer, r.Name) != want.addsEntries {
			t.Errorf("%s has the trust %d, and its version gives: %v", signer, r.TrustOf(signer), err)
		}
	}
}

func TestVerdictOrEntriesOfFormerKeyHoldVersion(t *testing.T) { // R53
	for by, want := range map[string]string{"member": "", "uploader": "", "gone": history.CodeHeld} {
		r := historytest.NewRelease("v1 good", "v2 good")
		if r.Rights.HadFullAccess(by) {
			r.Revision(1).GoodOnlyByVerdictOf = by
		}
		r.Revision(2).EntriesRevision = 2
		r.AuthorizedObjects = []history.Object{{Kind: history.KindEntries, RevisionNumber: 2, SignerTag: history.SignerTag(by)}}
		for _, v := range r.Revisions {
			if got := historytest.CodeOf(r.CheckNotHeld(v)); got != want {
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
		r := historytest.NewRelease()
		for _, kind := range []string{history.KindVersion, history.KindVerdict, history.KindEntries, history.KindCopies, history.KindIndex} {
			r.AddObjects([]history.Object{{Release: r.Name, Kind: kind, SignerTag: history.SignerTag(signer)}})
		}
		var read []string
		for _, o := range r.AuthorizedObjects {
			read = append(read, o.Kind)
		}
		if strings.Join(read, " ") != want {
			t.Errorf("of %s, fleet reads %v", signer, read)
		}
	}
}

func TestJobWritesNothingThatNeedsMember(t *testing.T) { // R53
	for name, doc := range map[string]history.VersionDoc{
		"removal":     {},
		"promotion":   {Version: "v1", FullMemberFields: history.FullMemberFields{PromotesNumber: 1}},
		"new entries": {Version: "v1", FullMemberFields: history.FullMemberFields{OnlyNewEntries: true}},
		"options":     {Version: "v2", UsesRings: true, FullMemberFields: history.FullMemberFields{KeepsOnlySelected: true, TakesBackNumber: 1, AuthorFingerprint: "member", AcceptedLostNumbers: []int64{1}}},
		"no rings":    {Version: "v2"},
	} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk")
		doc.Header = history.Header{Release: r.Name, Number: 2}
		r.AddRevision(history.SignedDoc[history.VersionDoc]{Doc: doc, Signer: "job"})
		v := r.Revisions[0]
		v.State = history.Good
		if r.OldestAssignableNumber() != 0 || (v.Number == 2) != (doc.Version == "v2") || v.TakesBackNumber != 0 || v.AuthorFingerprint != "" || v.AcceptedLostNumbers != nil {
			t.Errorf("%s: the release ends with %+v", name, v.VersionDoc)
		}
	}
}

func TestNewTextOfScriptHoldsNoVersion(t *testing.T) { // R53
	allowing := func(name, text string) []teamlist.Key {
		return []teamlist.Key{historytest.LimitedKey("job", wire.SignerLimits{
			PublishableReleases: []string{"till"},
			AllowedScripts:      []wire.AllowedScript{{Name: name, SHA256: wire.ScriptDigest([]byte(text))}},
		})}
	}

	for _, c := range []struct{ allowedNow, published, code string }{
		{"deploy.sh", "old", ""},
		{"deploy.sh", "never allowed", history.CodeHeld},
		{"other.sh", "old", history.CodeHeld},
	} {
		r := historytest.NewRelease("v1 good job")
		r.Rights = history.NewRights(allowing(c.allowedNow, "new"), nil, allowing("deploy.sh", "old"), historytest.Now)
		r.SetAndValidateBody(r.LatestVersionChange(), history.Body{Work: orderspec.Work{Argv: []wire.Exact{"deploy.sh"}, Script: []byte(c.published)}})
		if err := r.CheckNotHeld(r.LatestVersionChange()); historytest.CodeOf(err) != c.code {
			t.Errorf("%+v: CheckNotHeld: got %v, want code %v", c, err, c.code)
		}
	}
}

func TestNarrowedKeyWasBothFullAndLimited(t *testing.T) { // R53
	for key, want := range map[string]bool{"demoted": true, "demoted-and-gone": true, "member": false, "gone": false, "job": false, "promoted": false} {
		if got := historytest.Rights.WasDemoted(key); got != want {
			t.Errorf("%s: got %v", key, got)
		}
	}
}

func TestChangeThatNeedsMemberIsHeldAfterDemotion(t *testing.T) { // R53
	for name, fields := range map[string]history.FullMemberFields{
		"another author": {AuthorFingerprint: "job"},
		"a kept version": {ReachLimitingAuthorKey: "job"},
		"--only":         {KeepsOnlySelected: true},
		"a promotion":    {PromotesNumber: 1},
		"new entries":    {OnlyNewEntries: true},
	} {
		for signer, want := range map[string]string{"member": "", "demoted": history.CodeHeld} {
			r := historytest.NewRelease("v1 good " + signer)
			r.LatestVersionChange().FullMemberFields = fields
			if got := historytest.CodeOf(r.CheckMemberOnlyFeatures(r.Revision(1))); got != want {
				t.Errorf("%s, signed by %s: got %q", name, signer, got)
			}
		}
	}
}

func TestInconsistentBodyIsDamaged(t *testing.T) { // R53
	work := orderspec.Work{Argv: []wire.Exact{"deploy"}}
	for name, c := range map[string]struct {
		body  history.Body
		files int64
	}{
		"no command":                 {},
		"a bad selector":             {body: history.Body{Work: work, Machines: history.Selection{LabelSelector: "a in ("}}},
		"an archive without names":   {body: history.Body{Work: work, Files: new(depot.ShelfArchive)}},
		"stored files without names": {body: history.Body{Work: work}, files: 1},
	} {
		v := &history.Revision{Signer: "member", FilesRevision: c.files}
		historytest.NewRelease().SetAndValidateBody(v, c.body)
		if v.OpenedBody != nil || v.UnreadableErr == nil {
			t.Errorf("%s: the body is accepted", name)
		}
	}
}

func TestFilesOfJobStayGuarded(t *testing.T) { // R53
	for _, c := range []struct{ inBody, inDocument, want bool }{{false, false, false}, {true, false, true}, {false, true, true}} {
		v := &history.Revision{Signer: "member", FilesGuarded: c.inDocument}
		historytest.NewRelease().SetAndValidateBody(v, history.Body{Work: orderspec.Work{Argv: []wire.Exact{"deploy"}, GuardFiles: c.inBody}})
		if v.OpenedBody.Work.GuardFiles != c.want {
			t.Errorf("%+v: got the opposite", c)
		}
	}
}

func TestReplacedEntriesOfFormerKeyHoldVersionsThatUseThem(t *testing.T) { // R53
	r := historytest.NewReleaseWithRings("v1 good role=kiosk", "v2 good role=kiosk each", "v2 good ring=beta entries",
		"v3 good role=kiosk each", "v4 good ring=beta each", "v4 good ring=beta entries")
	historytest.AddEntrySets(r, "member", map[int64]string{3: "gone", 5: "gone"})
	for version, want := range map[string]string{"v1": "", "v2": history.CodeHeld, "v3": "", "v4": history.CodeHeld} {
		if got := historytest.CodeOf(r.CheckNotHeld(r.LatestVersionNamed(version))); got != want {
			t.Errorf("%s: got %q", version, got)
		}
	}
}

func TestLaterEntriesOfFormerMemberHoldRollback(t *testing.T) { // R53
	for signer, want := range map[string]string{"member": "", "gone": history.CodeHeld, "gone-uploader": ""} {
		r := historytest.NewReleaseWithRings("v1 good role=kiosk each", "v2 good role=kiosk each", "v3 good role=kiosk", "v1 good role=kiosk")
		r.Revision(3).EntriesRevision = 2
		r.Revision(3).AuthorRightsErr = history.OnHoldError(r.Revision(3), "its job was removed")
		r.LatestVersionChange().EntriesRevision = 1
		historytest.AddEntrySets(r, "member", map[int64]string{2: signer})
		if got := historytest.CodeOf(r.CheckNotHeld(r.LatestVersionChange())); got != want {
			t.Errorf("with the entries of %s: got %q", signer, got)
		}
	}
}
