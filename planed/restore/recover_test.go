package restore

import (
	"path/filepath"
	"testing"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/bolt"
)

func TestReplayInPlaceDoesNotUndoLaterChanges(t *testing.T) {
	st, err := bolt.Open(filepath.Join(t.TempDir(), "plane.db"), bolt.Options{Create: true})
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()

	now, owner := time.Now(), machine.Requester{AuditActor: "local:test", HasOwnerRole: true}
	for _, change := range []store.PersonChange{
		{PersonName: "zoe", Role: wire.RoleOwner, AccessKeys: []store.AccessKey{{Fingerprint: "SHA256:z", Key: "z"}}},
		{PersonName: "mo", Role: wire.RoleOperator, AccessKeys: []store.AccessKey{{Fingerprint: "SHA256:m", Key: "m"}}},
		{PersonName: "mo", Lock: true},
	} {
		change.By, change.At = owner, now
		if _, err := st.ChangePerson(t.Context(), change); err != nil {
			t.Fatal(err)
		}
	}

	head, _ := st.AuditHead(t.Context())
	unlock := wire.AuditEntry{Seq: head.Seq, Actor: "person:dana", Action: "person.unlock", Subject: "person:mo"}
	var report Report
	if err := replayOnLiveStore(t.Context(), st, []wire.AuditEntry{unlock}, 0, &report, now); err != nil {
		t.Fatal(err)
	}

	persons, _, _ := st.Persons(t.Context(), now)
	if len(persons) != 2 || persons[0].LockedAt.IsZero() || len(report.Replayed.NotApplied) != 1 {
		t.Errorf("want mo to stay locked, and the unlock reported as not applied; got %+v and %+v", persons, report.Replayed)
	}

	token := store.Token{Name: "ci", Owner: "zoe", CreatedAt: now, ExpiresAt: now.Add(time.Hour)}
	if err := st.CreateToken(t.Context(), token, secret.FromString("replacement").Digest(), owner); err != nil {
		t.Fatal(err)
	}
	deletion := wire.AuditEntry{Seq: head.Seq, Actor: "person:dana", Action: "token.delete", Subject: "token:ci"}
	if err := replayOnLiveStore(t.Context(), st, []wire.AuditEntry{deletion}, 0, &report, now); err != nil {
		t.Fatal(err)
	}
	if len(report.Replayed.DeletedTokens) != 0 {
		t.Errorf("want the token that was created after the rollback to stay, got %+v", report.Replayed)
	}
}
