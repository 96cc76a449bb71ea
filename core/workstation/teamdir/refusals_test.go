package teamdir

import (
	"crypto/rand"
	"testing"
	"time"
)

func TestUnchainedListMustFollowItsPredecessor(t *testing.T) { // R46
	dana := newPerson(t, "dana")
	for name, edit := range map[string]func(previous, next *List){
		"valid":                       func(_, _ *List) {},
		"signer was no administrator": func(l, _ *List) { l.Members[0].Admin = false },
		"signer was limited":          func(l, _ *List) { limiting(dana, "uptime")(&l.Roster) },
		"other predecessor":           func(_, l *List) { l.PreviousDigest = "other" },
		"other team":                  func(_, l *List) { l.TeamID = rand.Text() },
		"other number":                func(_, l *List) { l.SequenceNumber++ },
		"other kind":                  func(_, l *List) { l.Kind = KindComputer },
		"no administrator":            func(_, l *List) { l.Members[0].Admin = false },
	} {
		previous := &unchainedList{Kind: KindList, TeamID: rand.Text(), SequenceNumber: 1, digest: "first"}
		adding(dana, true)(&previous.Roster)
		next := previous.Clone()
		next.SequenceNumber = 2
		next.PreviousDigest = previous.digest
		edit(&previous.List, &next)
		dir := t.TempDir()
		must(t, signAndWrite(Writer{Accepted: &AcceptedState{View: View{Dir: dir}}, SigningKey: memoryKey{dana}}, unchainedListPath(2), next))
		if _, err := readNextUnchainedList(dir, previous); (err == nil) != (name == "valid") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestInvitationEndsAfterAWeekOrWithEitherKey(t *testing.T) { // R46
	const week = 7 * 24 * time.Hour
	_, ada, mo := newTeam(t)
	now := time.Now()
	must(t, ada.writer().RecordInvitation([]Key{{Fingerprint: mo.fingerprint()}}, mo.own.PublicKey(), now))

	accepted := ada.writer().Accepted
	for age, want := range map[time.Duration]int{week - time.Second: 1, week: 0} {
		if open := accepted.validInvitations(now.Add(age)); len(open) != want {
			t.Errorf("after %v: got %d open invitations", age, len(open))
		}
	}

	for _, c := range []*computer{ada, mo} {
		_, key := accepted.View.KeyHolder(c.fingerprint())
		key.Limited = true
		if len(accepted.validInvitations(now)) > 0 {
			t.Errorf("the invitation is open although %s is limited", c.name)
		}
		key.Limited = false
	}
}
