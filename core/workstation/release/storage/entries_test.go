package storage

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/teamdir"
)

// readOnlyShelf has objects by their names.
type readOnlyShelf struct {
	depot.Shelf
	files map[string][]byte
}

func (s readOnlyShelf) Get(_ context.Context, name string) ([]byte, error) { return s.files[name], nil }

func TestJobPassesOnEntryOfAdmissionFor24Days(t *testing.T) { // R53
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	teamKey, err := depot.NewAgeKey()
	must(err)
	jobKey, err := depot.NewAgeKey()
	must(err)
	sealedAt := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	now := sealedAt
	store := readOnlyShelf{files: map[string][]byte{}}
	s := &Shelf{Store: store, Client: &batch.Client{Depot: &localstate.Depot{DecryptionKey: jobKey}},
		Team: &teamdir.View{Chain: &teamdir.ChainView{IdentityDigest: testTeam, TeamPublicKey: teamKey.PublicKey()}}}
	r := &history.Release{Name: "till"}
	set := history.EntrySetID{EntriesRevision: 7, EachName: "secrets"}

	memberWrites := func(h history.Header, doc any) {
		text, err := json.Marshal(doc)
		must(err)
		file, _ := signed(t, text)
		member, err := file.VerifySignature()
		must(err)
		r.Rights = history.NewRights([]teamlist.Key{{Fingerprint: member}}, nil, nil, now)
		o := h.ObjectOf(file, member)
		store.files[o.Name] = file
		r.AuthorizedObjects = append(r.AuthorizedObjects, o)
	}

	memberSeals := func(audienceKey orderformat.AudienceKey, digest string) {
		h := s.NewHeader(history.KindCopies, r.Name, set.EntriesRevision)
		memberWrites(h, history.CopiesDoc{
			Header:            h,
			At:                now,
			SealedCopiesByTag: map[string]*wire.PerMachineFile{copyTag(audienceKey, "kiosk"): {Name: set.EachName, Digest: digest}},
		})
	}

	kiosk := batch.EachReceiver{Name: "kiosk", AudienceKey: orderformat.AudienceKey{Audience: "own"}, AdmissionAudienceKey: orderformat.AudienceKey{Audience: "admission"}}
	jobGets := func(want string) {
		t.Helper()
		each, _, err := NewEntrySet(s, r, set, now).SealedEntry(t.Context(), kiosk)
		if f := fault.Of(err); f != nil {
			if f.Code != orderspec.CodeNoEntry || !strings.Contains(f.Msg, want) || !strings.HasSuffix(f.Hint, ": fleet release sync") {
				t.Errorf("after %v: want %q, got %s: %s; %s", now.Sub(sealedAt), want, f.Code, f.Msg, f.Hint)
			}
		} else if each.Digest != want {
			t.Errorf("after %v: want %q, got the %s", now.Sub(sealedAt), want, each.Digest)
		}
	}

	entries, err := SealForTeam(s, map[string]history.Entry{"kiosk": {Archive: []byte("secret")}})
	must(err)
	h := s.NewHeader(history.KindEntries, r.Name, set.EntriesRevision)
	memberWrites(h, history.EntriesDoc{Header: h, At: now, SealedEntries: entries})
	jobGets("no per-machine file in till")

	memberSeals(kiosk.AdmissionAudienceKey, "copy for the one-time key")
	now = sealedAt.Add(24*24*time.Hour - time.Second)
	jobGets("copy for the one-time key")
	now = now.Add(time.Second)
	jobGets("encrypted for the machine's admission more than 24 days ago")

	memberSeals(kiosk.AudienceKey, "copy for its own key")
	now = now.AddDate(1, 0, 0)
	jobGets("copy for its own key")
}
