package signers

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

type teamMachine struct {
	t                   *testing.T
	data                string
	dana, ira, outsider wire.Signer
}

// newTeamMachine returns a machine that accepts ira and an outsider.
func newTeamMachine(t *testing.T) *teamMachine {
	signer := func(seed string) wire.Signer {
		_, public := key(t, seed)
		return signerfile.FullAccessSigner(public)
	}
	m := &teamMachine{t: t, data: t.TempDir(), dana: signer("d"), ira: signer("i"), outsider: signer("o")}
	if _, err := AddOrUpdate(m.data, []wire.Signer{m.ira, m.outsider}, LocalChangeNumber); err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *teamMachine) withoutIra(number int64) signerfile.TeamList {
	return signerfile.TeamList{TeamID: "T", Version: number, Signers: []wire.Signer{m.dana}, RemovedFingerprints: []string{m.ira.Fingerprint}}
}

func (m *teamMachine) sync(list signerfile.TeamList, exact bool, number ChangeNumber) error {
	return AcceptTeamList(m.t.Context(), m.data, list, number, func(c TeamListChange) error {
		_, _, err := SyncWithTeamList(m.data, c.TeamList, exact, number)
		return err
	})
}

func (m *teamMachine) accepts(want ...wire.Signer) {
	m.t.Helper()
	got, err := List(m.data)
	if err != nil || !slices.EqualFunc(got, want, func(a, b wire.Signer) bool { return a.PublicKey == b.PublicKey }) {
		m.t.Errorf("want %s, got %s: %v", signerfile.DescribeFingerprints(want), signerfile.DescribeFingerprints(got), err)
	}
}

func TestSyncKeepsOtherSignersUnlessAsked(t *testing.T) { // R46
	m := newTeamMachine(t)
	if err := m.sync(m.withoutIra(2), false, LocalChangeNumber); err != nil {
		t.Fatal(err)
	}
	m.accepts(m.outsider, m.dana)
	if err := m.sync(m.withoutIra(2), true, LocalChangeNumber); err != nil {
		t.Fatal(err)
	}
	m.accepts(m.dana)
}

func TestSyncRefusesOlderList(t *testing.T) { // R46
	m := newTeamMachine(t)
	m.sync(m.withoutIra(3), false, 100)
	older := signerfile.TeamList{TeamID: "T", Version: 2, Signers: []wire.Signer{m.dana, m.ira}}
	if err := m.sync(older, false, LocalChangeNumber); !errors.Is(err, signerfile.ErrOlderList) {
		t.Errorf("want a refusal, got %v", err)
	}
	if _, err := AddOrUpdate(m.data, []wire.Signer{m.ira}, 50); !errors.Is(err, ErrRemovedSince) {
		t.Errorf("an earlier order that adds the key: %v", err)
	}
	m.accepts(m.outsider, m.dana)
}

func TestSyncNeverRemovesLastFullSigner(t *testing.T) { // R46
	m := newTeamMachine(t)
	Remove(m.data, []string{m.dana.Fingerprint}, 200) // so the list's only key cannot be added
	if err := m.sync(m.withoutIra(2), true, 100); err == nil {
		t.Error("the sync has succeeded")
	}
	m.accepts(m.ira, m.outsider)

	// With another full signer, the key that cannot be added does not keep ira.
	if err := m.sync(m.withoutIra(2), false, 100); !errors.Is(err, ErrRemovedSince) {
		t.Errorf("want the error of the addition, got %v", err)
	}
	m.accepts(m.outsider)
}

func TestDamagedNumberOfListDoesNotKeepFormerKey(t *testing.T) { // R46
	for _, content := range []string{"", "{", "null"} {
		m := newTeamMachine(t)
		if err := os.WriteFile(filepath.Join(m.data, agentpath.TeamListNumberFile), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := m.sync(m.withoutIra(2), false, LocalChangeNumber); err != nil {
			t.Errorf("%q: sync failed: %v", content, err)
		}
		m.accepts(m.outsider, m.dana)
	}
}

func TestRivalListBringsNoKeyBack(t *testing.T) { // R46
	m := newTeamMachine(t)
	m.sync(m.withoutIra(3), false, LocalChangeNumber)
	rival := signerfile.TeamList{TeamID: "T", Signers: []wire.Signer{m.dana, m.ira}}
	for _, rival.Version = range []int64{3, 4} {
		if err := m.sync(rival, false, LocalChangeNumber); !errors.Is(err, signerfile.ErrOlderList) {
			t.Errorf("list %d: want a refusal, got %v", rival.Version, err)
		}
	}

	m.accepts(m.outsider, m.dana)
	rival.ReaddedFingerprints = []string{m.ira.Fingerprint}
	if err := m.sync(rival, false, LocalChangeNumber); err != nil {
		t.Error(err)
	}
	m.accepts(m.outsider, m.dana, m.ira)
}
