package bolt

import (
	"errors"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
	"fleet.example/fleet/planed/store/kvstore"
	"fleet.example/fleet/planed/store/storetest"
)

func TestRemovedLogsMakeRoom(t *testing.T) {
	s, ctx, now := fresh(t).Open(t).(*Store), t.Context(), storetest.Base
	defer s.Close()

	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	upload := func(want error) (id string) {
		t.Helper()
		key := secret.New("fm_").Digest()
		a, err := s.Admit(ctx, machine.Admission{By: storetest.Owner, Installation: secret.New("").Digest(), CredentialDigest: key}, now)
		ok(err)
		_, err = s.EditMachine(ctx, a.Row.ID, store.MachineChange{By: storetest.Owner, At: now, Request: &machine.Request{Kind: wire.RequestLogs}})
		ok(err)

		_, err = s.UploadLog(ctx, store.LogUpload{Machine: a.Row.ID, Presented: machine.Bearer(key), At: now,
			RequestedAt: now, DecodeContent: func() ([]byte, bool, error) { return []byte("log"), false, nil }})
		if !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}

		return a.Row.ID
	}

	ok(s.submitWithTimeout(ctx, func(t *tx) error {
		return t.markWritten(t.Bucket([]byte(kvstore.LogTexts)).SetSequence(store.MaxLogBytes - 3))
	})) // room for one log
	first := upload(nil)
	upload(store.ErrLogsFull)
	_, err := s.EditMachine(ctx, first, store.MachineChange{By: storetest.Owner, At: now, Delete: true})
	ok(err)
	now = now.Add(-wire.LogLifetime)
	upload(nil)
	s.pruneExpired(ctx, storetest.Base)
	upload(nil)
}
